# A replay repeats no publish, and does not continue with other data than the first run had.

a replay skips a publish, and returns the same handle:
  needs: [handles]
  tasks:
    mail: {do: [effect: mail]}
    order:
      do:
        - publish: mail
        - {wait: first, duration: 10ms}
        - {wait: second, duration: 10ms}
        - publish: mail
        - {wait: third, duration: 10ms}
        - publish: mail
  events:
    - publish: order
    - {expect: done, result: job 3}
    - reach_queue: {ready: 0, in_flight: 0}
      only: [broker]
    - {counts: {mail: 3}, only: [broker]}

a publish before the wait for a started child is skipped too:
  needs: [scheduling]
  tasks:
    mail: {do: [value: sent]}
    pack: {do: [wait_for_signal: packed]}
    order:
      do:
        - {start: pack, task: pack, args: {n: 1}}
        - publish: mail
        - result: pack
        - {wait: pause, duration: 10ms}
        - publish: mail
  events:
    - publish: order
    - {expect: suspended, waits_for: pack}
    - {expect: suspended, job: pack 1, waits_for: packed}
    - {signal: packed, job: pack 1}
    - {expect: done, job: order, result: job 2}

a publish that a deploy has added is sent once:
  needs: [deploys]
  tasks:
    mail: &mail {do: [effect: $n]}
    order: {do: [{publish: mail, args: {n: 1}}, wait_for_signal: go]}
  events:
    - publish: order
    - {expect: suspended, waits_for: go}
    - reach: "1"
    - deploy:
        mail: *mail
        order:
          do:
            - {publish: mail, args: {n: 2}}
            - {publish: mail, args: {n: 1}}
            - wait_for_signal: go
            - {wait: pause, duration: 10ms}
    - signal: go
    - expect: done
    - reach_queue: {ready: 0, in_flight: 0}
    - effects: ["1", "2"]

a replay skips a publish with an id, even after the broker has forgotten that id:
  needs: [scheduling, middleware]
  queues: {main: {dedup_window_ms: 1s}}
  tasks:
    mail: {do: [value: sent]}
    order: {do: [{publish: mail, options: {id: once}}, {wait: pause, duration: 2500ms}, {publish: mail}]}
  events:
    - publish: order
    - {expect: done, result: job 2}

a replay sends a publish with another id:
  needs: [deploys]
  tasks:
    mail: {do: [value: sent]}
    order: {do: [{publish: mail, options: {id: first}}, wait_for_signal: go]}
  events:
    - publish: order
    - {expect: suspended, waits_for: go}
    - deploy: {mail: {do: [value: sent]}, order: {do: [{publish: mail, options: {id: second}}, wait_for_signal: go, publish: mail]}}
    - signal: go
    - {expect: done, result: job 3}

a restart publishes again:
  needs: [scheduling]
  tasks:
    mail: {do: [value: sent]}
    order: {do: [publish: mail, step: note, {restart: {n: 2}, if: {n: 1}}, {publish: mail, args: {n: 5}}]}
  events:
    - {publish: order, args: {n: 1}}
    - {expect: done, result: job 3}

a replay that skips a step which has changed a variable diverges:
  needs: [deploys, changed variables]
  tasks:
    order: {do: [{step: add, mutates: true}, wait_for_signal: go, {step: bill, do: [effect: bill]}]}
  events:
    - publish: order
    - {expect: suspended, waits_for: go}
    - signal: go
    - {expect: held, error: add.*has changed}
    - effects: []
    - deploy: {order: {do: [{step: add, options: {compare: false}}, wait_for_signal: go, {step: bill, do: [effect: bill]}]}}
      version: v2
    - expect: done
    - effects: [bill]

a step may change a variable if no replay skips it:
  needs: [steps in one run, changed variables]
  tasks: {order: {do: [{step: add, mutates: true}, {step: bill, do: [value: billed]}]}}
  events:
    - publish: order
    - {expect: done, result: billed}

other batches in a loop diverge, until the comparison is turned off:
  needs: [deploys]
  tasks:
    pay: {do: [{step: batch-0, options: {input: [1, 2]}, do: [effect: first]}, wait_for_signal: go]}
  events:
    - publish: pay
    - {expect: suspended, waits_for: go}
    - deploy:
        pay:
          do:
            - {step: batch-0, options: {input: [1, 2, 3, 4]}}
            - wait_for_signal: go
            - {step: batch-1, options: {input: [5, 6]}, do: [effect: second]}
    - signal: go
    - {expect: held, error: batch-0.*computed names}
    - effects: [first]
    - deploy:
        pay:
          do:
            - {step: batch-0, options: {input: [1, 2, 3, 4], compare: false}}
            - wait_for_signal: go
            - {step: batch-1, options: {input: [5, 6], compare: false}, do: [effect: second]}
      version: v3
    - expect: done
    - effects: [first, second]

children of a loop with other arguments diverge:
  needs: [deploys]
  tasks:
    part: &part {do: [effect: $n]}
    pay: {do: [{call: batch-0, task: part, args: {n: 2}}, wait_for_signal: go]}
  events:
    - publish: pay
    - {expect: suspended, waits_for: go}
    - deploy:
        part: *part
        pay: {do: [{call: batch-0, task: part, args: {n: 4}}, wait_for_signal: go, {call: batch-1, task: part, args: {n: 8}}]}
    - signal: go
    - {expect: held, error: batch-0.*computed names}
    - effects: ["2"]

the correction of a failing step in a loop holds nothing:
  needs: [deploys, scheduling]
  tasks:
    pay:
      attempts: 2
      backoff: 1h
      backoff_max: 1h
      do: [{step: pay-a, options: {input: a}}, {step: pay-b, options: {input: typo}, do: [fail: unknown]}]
  events:
    - publish: pay
    - expect: retrying
    - deploy:
        pay:
          do:
            - {step: pay-a, options: {input: a}}
            - {step: pay-b, options: {input: b}, do: [effect: b]}
            - {wait: pause, duration: 10ms}
            - {step: pay-c, options: {input: c}, do: [effect: c]}
    - retry: pay
    - expect: done
    - effects: [b, c]

# In Go, nil stands for a signal without a value.
a signal whose value is null is refused:
  tasks: {order: {do: [wait_for_signal: decision]}}
  events:
    - publish: order
    - {signal: decision, value: null, refused: None|null, except: [go]}
    - {signal: decision, value: declined}
    - {expect: done, result: declined}

a failure of a child that its parent catches does not fail the test:
  tasks:
    ship: {do: [reject: no box]}
    order: {do: [{catch: [{call: ship, task: ship}], of: child}]}
  events:
    - publish: order
    - {expect: done, result: caught}
