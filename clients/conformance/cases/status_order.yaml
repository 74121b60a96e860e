# The latest value of a status stays, in whatever order a replay makes the calls.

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
