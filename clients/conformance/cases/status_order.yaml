# A replay repeats neither the status nor the log, and loses nothing that comes after its place.

branches share a status after signals:
  needs: [handles, parallel waits]
  strict: true
  tasks:
    order:
      do:
        - together:
            - list: [wait_for_signal: a, {set_status: stage, value: a}]
            - list: [wait_for_signal: b, {set_status: stage, value: b}]
        - wait_for_signal: end
  events:
    - publish: order
    - signal: b
    - {status: stage, timeout: 1m, value: b}
    - {expect: suspended, waits_for: a}
    - signal: a
    - {expect: suspended, waits_for: end}
    - {status: stage, value: a}
    - signal: end
    - expect: done
    - {status: stage, value: a}

branches share a status after children:
  needs: [handles, parallel waits]
  strict: true
  tasks:
    part: {do: [{wait_for_signal: go, if: {n: 1}}]}
    order:
      do:
        - together:
            - list: [{call: a, task: part, args: {n: 1}}, {set_status: stage, value: a}]
            - list: [{call: b, task: part, args: {n: 2}}, {set_status: stage, value: b}]
        - wait_for_signal: end
  events:
    - publish: order
    - {status: stage, timeout: 1m, value: b}
    - {expect: suspended, waits_for: a}
    - {expect: suspended, job: part 1, waits_for: go}
    - {signal: go, job: part 1}
    - {expect: suspended, waits_for: end}
    - {status: stage, value: a}
    - signal: end
    - expect: done
    - {status: stage, value: a}

a new status waits for a branch that reads the result of its child again:
  needs: [handles, parallel waits]
  strict: true
  tasks:
    part: {}
    order:
      do:
        - together:
            - list: [wait_for_signal: a, {set_status: stage, value: a}]
            - list: [{call: b, task: part, args: {n: 2}}, {set_status: stage, value: b}]
        - wait_for_signal: end
  events:
    - publish: order
    - {status: stage, timeout: 1m, value: b}
    - {expect: suspended, waits_for: a}
    - signal: a
    - {expect: suspended, waits_for: end}
    - {status: stage, value: a}
    - signal: end
    - expect: done
    - {status: stage, value: a}

branches share a status after steps:
  needs: [handles, await, events during a run]
  tasks:
    order:
      do:
        - together:
            - list: [{step: a, do: [reach: b]}, {set_status: stage, value: a}, {effect: a again, if: {run: 2}}]
            - list: [{step: b, do: [value: 1]}, {reach: a again, if: {run: 2}}, {set_status: stage, value: b}, effect: b]
        - {wait: pause, duration: 10ms}
  events:
    - publish: order
    - expect: done
    - {status: stage, value: a}

a retry that swaps the branches keeps their newer status:
  needs: [handles, retries, await, events during a run]
  strict: true
  tasks:
    order:
      attempts: 2
      do:
        - together:
            - list: [{step: a, do: [reach: b]}, {set_status: stage, value: a}, {effect: a again, if: {run: 2}}]
            - list: [step: b, {reach: a again, if: {run: 2}}, {set_status: stage, value: b}, effect: b]
        - {fail: busy, if: {run: 1}}
  events:
    - publish: order
    - expect: done
    - {status: stage, value: a}

a long status stays when a replay swaps the calls:
  needs: [handles]
  tasks:
    order:
      do:
        - {set_status: stage, value: early, if: {run: 1}}
        - set_status: stage
          value: &long [&line the page of steps has only the start of a value as long as this, *line, *line, *line, *line]
        - {set_status: stage, value: early, if: {run: 2}}
        - {wait: pause, duration: 10ms}
  events:
    - publish: order
    - expect: done
    - {status: stage, value: *long}

a retry that takes another path replaces the status:
  needs: [handles, retries]
  tasks:
    order:
      attempts: 2
      do:
        - {list: [{set_status: stage, value: failed}, fail: no van], if: {run: 1}}
        - together: [{step: pack, do: [value: 1]}, {step: ship, do: [value: 2]}]
        - {set_status: stage, value: shipped}
  events:
    - publish: order
    - expect: done
    - {status: stage, value: shipped}

a retry with fewer calls replaces the status:
  needs: [handles, retries]
  tasks:
    export:
      attempts: 2
      do:
        - step: load
        - {list: [{set_status: stage, value: working}, {set_status: stage, value: failed}, fail: no disk], if: {run: 1}}
        - {set_status: stage, value: ready}
  events:
    - publish: export
    - expect: done
    - {status: stage, value: ready}

the next question is shown after a deploy drops an answered one:
  needs: [deploys]
  tasks: &survey
    survey:
      do:
        - list: [{set_status: question, value: name}, wait_for_signal: name]
        - &age {list: [{set_status: question, value: age}, wait_for_signal: age]}
        - &town {list: [{set_status: question, value: town}, wait_for_signal: town]}
  events:
    - publish: survey
    - signal: name
    - {expect: suspended, waits_for: age}
    - deploy: {survey: {do: [*age, *town]}}
    - signal: age
    - {expect: suspended, waits_for: town}
    - {status: question, value: town}

without the check, the next question is shown after a deploy drops the open one:
  needs: [deploys]
  tasks: *survey
  events:
    - publish: survey
    - {expect: suspended, waits_for: name}
    - deploy: {survey: {do: [*age, *town]}}
    - signal: name
    - {expect: suspended, waits_for: age}
    - {status: question, value: age}

a retry with fewer calls replaces the status after branches:
  needs: [handles, retries]
  tasks:
    export:
      attempts: 2
      do:
        - together: [step: load, step: count]
        - {list: [{set_status: stage, value: working}, {set_status: stage, value: failed}, fail: no disk], if: {run: 1}}
        - {set_status: stage, value: ready}
  events:
    - publish: export
    - expect: done
    - {status: stage, value: ready}

the next question is shown after branches, and a deploy that drops an answered one:
  needs: [deploys]
  tasks:
    survey:
      do:
        - &branches {together: [step: load, step: count]}
        - list: [{set_status: question, value: name}, wait_for_signal: name]
        - *age
        - *town
  events:
    - publish: survey
    - signal: name
    - {expect: suspended, waits_for: age}
    - deploy: {survey: {do: [*branches, *age, *town]}}
    - signal: age
    - {expect: suspended, waits_for: town}
    - {status: question, value: town}

# A workflow that began under 0.6.0 may have named its later steps after this order.
without the check, a status leaves saved calls in the order of the code:
  needs: [handles, await, parallel waits]
  strict: true
  tasks:
    order:
      do:
        - {set_status: stage, value: began}
        - together:
            - list: [{step: slow, do: [sleep: 100]}, {effect: slow, if: {run: 2}}]
            - list: [step: fast, {effect: fast, if: {run: 2}}]
        - wait_for_signal: go
  events:
    - publish: order
    - {expect: suspended, waits_for: go}
    - signal: go
    - expect: done
    - effects: [slow, fast]

a replay stores only the keys that have no value:
  needs: [deploys]
  strict: true
  check_replay: true
  tasks: {order: {do: [{set_status: stage, value: old}, wait_for_signal: go]}}
  events:
    - publish: order
    - {expect: suspended, waits_for: go}
    - deploy:
        order:
          do:
            - {set_status: stage, value: new}
            - {set_status: stage, value: newer}
            - {set_status: owner, value: anna}
            - {set_status: owner, value: bob}
            - wait_for_signal: go
    - signal: go
    - expect: done
    - {status: stage, value: old}
    - {status: owner, value: bob}

a branch that is past its saved calls keeps its status while a sibling replays:
  needs: [handles, retries]
  strict: true
  check_replay: true
  tasks:
    order:
      attempts: 2
      do:
        - {set_status: stage, value: began}
        - {together: [step: pack, list: [sleep: 100, {step: bill, do: [fail: busy]}]], if: {run: 1}}
        # All later runs get here. On a busy machine, the edition may repeat its replay several times.
        - together:
            - list: [step: pack, {set_status: stage, value: packed}]
            - list: [sleep: 100, step: bill]
  events:
    - publish: order
    - expect: done
    - {status: stage, value: packed}

a status is stored again after a failed run has repeated an earlier value:
  needs: [handles, retries]
  strict: true
  check_replay: true
  tasks:
    order:
      attempts: 3
      do:
        # The second run acts like one in which the first branch was slow, and was then killed.
        - {list: [step: bill, {set_status: stage, value: packing}, fail: killed], if: {run: 2}}
        - together:
            - list: [{set_status: stage, value: packing}, {set_status: stage, value: packed}]
            - list: [sleep: 100, step: bill]
        - {fail: killed, if: {run: 1}}
  events:
    - publish: order
    - expect: done
    - {status: stage, value: packed}

a checked replay does not repeat the log:
  needs: [history]
  strict: true
  check_replay: true
  app: &history {history: 7d}
  tasks: &logs {order: {do: [log: asking, wait_for_signal: go, log: shipping]}}
  events:
    - publish: order
    - {expect: suspended, waits_for: go}
    - signal: go
    - expect: done
    - runs: [log: asking, {log: shipping, not_log: asking}]

without the check a replay repeats the log:
  needs: [history]
  strict: true
  app: *history
  tasks: *logs
  events:
    - publish: order
    - {expect: suspended, waits_for: go}
    - signal: go
    - expect: done
    - runs: [log: asking, log: asking.*shipping]

a run that fails before its place writes its log after all:
  needs: [history]
  strict: true
  check_replay: true
  app: *history
  tasks: {order: {do: [log: asking, {fail: no database, if: {run: 2}}, wait_for_signal: go]}}
  events:
    - publish: order
    - {expect: suspended, waits_for: go}
    - signal: go
    - expect: dead
    - runs: [log: asking, {log: asking, error: no database}]

a run that misses its place writes its log after all:
  needs: [history]
  strict: true
  check_replay: true
  app: *history
  tasks: {order: {do: [log: asking $run, {step: pay, if: {run: 2}}, wait_for_signal: go]}}
  events:
    - publish: order
    - {expect: suspended, waits_for: go}
    - signal: go
    - expect: done
    - runs: [log: asking 1, {log: asking 2, error: '"pay"'}, not_log: asking]

without the check, a retry replaces a status before a saved step:
  needs: [handles, retries]
  tasks:
    order:
      attempts: 3
      do:
        - {set_status: try, value: $run}
        - step: load
        - {fail: busy, if: {run: 1}}
        - {fail: busy, if: {run: 2}}
        - {fail: busy, if: {n: 1}}
  events:
    - publish: order
    - expect: done
    - {status: try, value: 3}
    - {publish: order, args: {n: 1}}
    - expect: dead
    - {status: try, value: 3}

without the check, a retry does not move a status back to before a saved step:
  needs: [handles, retries]
  tasks:
    order:
      attempts: 2
      do:
        - {set_status: stage, value: try $run}
        - step: load
        - {fail: busy, if: {run: 2}}
        - {set_status: stage, value: loaded}
        - fail: busy
  events:
    - publish: order
    - expect: dead
    - {status: stage, value: loaded}
