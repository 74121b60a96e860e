# The rules of docs/guide/values.md: a value arrives equal, or the caller is told.

a strict task takes plain JSON in every place:
  strict: true
  tasks:
    echo: {do: [value: $data]}
    order:
      do:
        - list:
            - {step: keep, do: [value: $data]}
            - {call: child, task: echo, args: {data: $data}}
            - wait_for_signal: paid
  events:
    - {publish: order, args: {order: {id: 1}, data: &plain {text: é, list: [1, 1.5, true, null, {}]}}}
    - {signal: paid, value: *plain}
    - {expect: done, result: [*plain, *plain, *plain]}
    - {logged: task, times: 0}

a strict task refuses a lossy argument, and nothing is sent:
  strict: true
  tasks: &argument
    bill: {do: [effect: bill, value: $data]}
  events:
    - {publish: bill, args: {data: $lossy}, refused: "task bill: argument.*pdf"}
    - publish: bill
    - expect: done
    - effects: [bill]

another task sends a lossy argument, and warns once:
  tasks: *argument
  events:
    - {publish: bill, args: {data: $lossy}}
    - {publish: bill, args: {data: $lossy}}
    - &base64 {expect: done, result: {pdf: JVBERg==}, except: [typescript]}
    - &emptied {expect: done, result: {pdf: {}}, only: [typescript]}
    - {logged: "task bill: argument.*pdf.*a strict task refuses this", times: 1}
    - {logged: "%PDF|JVBER", times: 0}

a strict task with a lossy result is dead, and is not repeated:
  strict: true
  tasks: &result
    bill: {attempts: 3, do: [effect: bill, value: $lossy]}
  events:
    - publish: bill
    - {expect: dead, error: "has run, but its result is refused: task bill: result.*pdf"}
    - effects: [bill]

another task keeps a lossy result, and warns once:
  tasks: *result
  events:
    - publish: bill
    - expect: done
    - publish: bill
    - *base64
    - *emptied
    - {logged: "task bill: result.*pdf.*a strict task refuses this", times: 1}

a strict task with a lossy step is dead, even if the error is caught:
  strict: true
  tasks:
    bill:
      attempts: 3
      do: [{repeat: 2, do: [catch: [{step: charge, do: [effect: charge, value: $lossy]}]]}]
  events:
    - publish: bill
    - {expect: dead, error: "task bill: step .charge.*pdf"}
    - effects: [charge]

another task saves a lossy step, and warns once for a loop:
  tasks:
    bill:
      do:
        - {repeat: 2, do: [{step: charge $i, do: [value: $lossy]}]}
        - {step: print, do: [value: $lossy]}
  events:
    - publish: bill
    - *base64
    - *emptied
    - {logged: "task bill: step .*charge.*pdf.*a strict task refuses this", times: 1}
    - {logged: "task bill: step .*print", times: 1}
    # The first run gets the value as a replay would.
    - {logged: "task bill: result", times: 0}

a strict task refuses a lossy signal, and nothing is sent:
  needs: [handles]
  strict: true
  tasks: &signal
    bill: {do: [wait_for_signal: paid]}
  events:
    - publish: bill
    - {signal: paid, value: $lossy, refused: "task bill: signal .paid.*pdf"}
    - {signal: paid, value: card}
    - {expect: done, result: card}

another task sends a lossy signal, and warns once:
  needs: [handles]
  tasks: *signal
  events:
    - publish: bill
    - {signal: paid, value: $lossy}
    - {signal: paid, value: $lossy}
    - *base64
    - *emptied
    - {logged: "task bill: signal .*paid.*pdf.*a strict task refuses this", times: 1}

a task of a strict app may opt out, also as a child:
  strict: true
  tasks:
    audit: {strict: false, do: [{step: print, do: [value: $lossy]}, value: $lossy]}
    order: {do: [{call: child, task: audit, args: {data: $lossy}}]}
  events:
    - publish: order
    - *base64
    - *emptied
    - {logged: "task audit: .*a strict task refuses this", times: 3}

a single task may be strict, and its parent gets the refusal:
  tasks:
    bill: {strict: true, attempts: 3, do: [effect: bill, value: $lossy]}
    sender:
      attempts: 2
      do: [{step: charge, do: [effect: charge]}, {call: child, task: bill, args: {data: $lossy}}]
    receiver: {attempts: 3, do: [{call: child, task: bill}]}
  events:
    - publish: sender
    - {expect: dead, error: "task bill: argument.*pdf"}
    - publish: receiver
    - {expect: dead, error: child 0.*its result is refused}
    - effects: [charge, bill]

a strict task with a result above the limit is dead, and is not repeated:
  strict: true
  tasks: &large
    report: {attempts: 3, do: [effect: report, value: $bytes4194305]}
  events:
    - publish: report
    - {expect: dead, error: result.*4194304}
    - effects: [report]

another task is told of a result above the limit, and is not repeated:
  tasks: *large
  events:
    - publish: report
    # Python and TypeScript drop it, and log that. TypeScript's fake fails the test.
    - {expect: done, only: [python, typescript broker]}
    - {expect: dead, only: [go, typescript fake]}
    - {logged: "4194304", times: 1, only: [python, broker]}
    - effects: [report]

a fake tells any task of an option that the broker refuses:
  tasks: {mail: {}}
  events:
    - {publish: mail, options: {backoff_max: 2d}, refused: backoff, only: [broker, typescript]}
    # Tests that passed with a release of these libraries must still pass.
    - {publish: mail, options: {backoff_max: 2d}, only: &lenient [go fake, python fake]}
    - {expect: done, only: *lenient}
    - {logged: backoff_max.*a strict task refuses this, times: 1, only: *lenient}

a strict task cannot give a child an option that the broker refuses:
  strict: true
  tasks:
    part: {do: [effect: part]}
    order: {do: [{call: one, task: part, options: {backoff_max: 2d}}]}
    later: {do: [{call: one, task: part, options: {delay: 401d}}]}
  events:
    - publish: order
    - {expect: dead, error: backoff}
    - publish: later
    - {expect: dead, error: "[Dd]elay"}
    - effects: []

a strict task leaves a new field to a newer worker:
  needs: [plain queues]
  strict: true
  middleware: true
  tasks: &refund
    refund: {do: [effect: refund, value: $order]}
  events:
    - &newer {publish_json: refund, json: '{"order": {"id": 17, "percent": 10}}'}
    - &declined {expect: retrying, error: "task refund: argument.*percent", only: [broker]}
    - &failed {expect: dead, error: "task refund: argument.*percent", only: [fake]}
    - {effects: [], except: [python]}
    # Python converts arguments inside the middleware, which therefore sees the Decline.
    - {effects: [refund failed], only: [python fake]}

a signal that comes before the first run does not change that:
  needs: [plain queues]
  strict: true
  tasks: *refund
  events:
    - *newer
    - signal: approved
    - *declined
    - *failed
    - effects: []

another task drops a new field, and warns once:
  needs: [plain queues]
  tasks: *refund
  events:
    - *newer
    - expect: done
    - *newer
    - {expect: done, result: {id: 17}}
    - {logged: "task refund: argument.*percent", times: 1}

a strict task only warns of a new field once its workflow has begun:
  needs: [deploys]
  tasks:
    refund: {do: [wait_for_signal: approved, value: $order]}
  events:
    - *newer
    - {expect: suspended, waits_for: approved}
    - deploy: {refund: {strict: true, do: [wait_for_signal: approved, value: $order]}}
    - signal: approved
    - {expect: done, result: {id: 17}}
    - {logged: "task refund: argument.*percent", times: 2} # once by each app
