# The switch of the edition, and its rules compare_calls and reject_mistakes.

the edition checks replays:
  needs: [deploys]
  edition: "0.8"
  tasks: &refund {refund: {do: [{step: load, do: [effect: load]}, wait_for_signal: approval]}}
  events:
    - publish: refund
    - {expect: suspended, waits_for: approval}
    - deploy: &unapproved {refund: {do: [step: load, {step: pay, do: [effect: pay]}]}}
    - {signal: approval, value: refused}
    - {expect: held, error: '"approval"'}
    - effects: [load]

a rule can be turned off by its name:
  needs: [deploys]
  edition: "0.8"
  without: [check_replay]
  tasks: *refund
  events:
    - publish: refund
    - {expect: suspended, waits_for: approval}
    - deploy: *unapproved
    - {signal: approval, value: refused}
    - expect: done
    - effects: [load, pay]

a task can have its own edition:
  tasks:
    order:
      edition: "0.8"
      do: [{catch: [{step: ship, do: [reject: no van]}], of: step}]
  events:
    - publish: order
    - {expect: done, result: caught}

a sleeping workflow continues when the edition is adopted:
  needs: [deploys]
  tasks: &sleeper
    order:
      do:
        - together: [{step: pack, do: [effect: step]}, {step: bill, do: [effect: step]}]
        - wait_for_signal: paid
        - {step: ship, do: [effect: step]}
        - wait_for_signal: delivered
  events:
    - publish: order
    - {expect: suspended, waits_for: paid}
    - {deploy: *sleeper, edition: "0.8"}
    - signal: paid
    - {expect: suspended, waits_for: delivered}
    - {signal: delivered, value: door}
    - {expect: done, result: door}
    - counts: {step: 3}

the edition passes the key through the whole tree:
  needs: [handles]
  tasks:
    leaf: {do: [value: $key]}
    part: {do: [{call: leaf, task: leaf}]}
    order: {edition: "0.8", do: [{call: part, task: part}]}
  events:
    - {publish: order, options: {key: acme}}
    - {expect: done, result: acme}

a child of another task diverges, unless that lists the former name:
  needs: [deploys]
  edition: "0.8"
  tasks:
    charge: {do: [effect: charge]}
    order: {do: [{call: pay, task: charge}, wait_for_signal: go]}
  events:
    - publish: order
    - {expect: suspended, waits_for: go}
    - deploy:
        bill: {do: [effect: bill]}
        order: &billing {do: [{call: pay, task: bill}, wait_for_signal: go]}
      version: v2
    - signal: go
    - {expect: held, error: charge}
    - {deploy: {bill: {former_names: [charge], do: [effect: bill]}, order: *billing}, version: v3}
    - expect: done
    - effects: [charge]

a job under a former name runs:
  needs: [deploys]
  edition: "0.8"
  tasks: {charge: {do: [value: old]}}
  events:
    - publish: charge
    - deploy: {bill: {former_names: [charge], do: [value: new]}}
    - {expect: done, result: new}

changed arguments only warn, and only once:
  needs: [deploys]
  edition: "0.8"
  tasks:
    order:
      do:
        - {step: draft, options: {input: first prompt}, do: [effect: draft]}
        - {step: review, options: {input: first rules}}
        - wait_for_signal: go
  events:
    - publish: order
    - {expect: suspended, waits_for: go}
    - deploy:
        order:
          do:
            - {step: draft, options: {input: second prompt}, do: [effect: draft]}
            - {step: review, options: {input: second rules}}
            - wait_for_signal: go
    - signal: go
    - expect: done
    - effects: [draft]
    - {logged: arguments, times: 1}

a step that is retried with other arguments warns:
  needs: [deploys, scheduling]
  edition: "0.9"
  tasks:
    payout:
      attempts: 2
      backoff: 1h
      backoff_max: 1h
      do: [{step: pay, options: {input: all}, do: [effect: all, fail: no answer]}]
  events:
    - publish: payout
    - expect: retrying
    - deploy: {payout: {do: [{step: pay, options: {input: half}, do: [effect: half]}]}}
    - retry: payout
    - expect: done
    - effects: [all, half]
    - {logged: arguments, times: 1}

items that have moved in a loop diverge:
  needs: [deploys]
  edition: "0.8"
  tasks: &payroll
    payroll:
      do:
        - {step: pay-0, options: {input: anna}, do: [effect: anna]}
        - wait_for_signal: go
        - {step: pay-1, options: {input: bob}, do: [effect: bob]}
  events:
    - publish: payroll
    - {expect: suspended, waits_for: go}
    - deploy:
        payroll:
          do:
            - {step: pay-0, options: {input: bob}, do: [effect: bob]}
            - wait_for_signal: go
            - {step: pay-1, options: {input: anna}, do: [effect: anna]}
    - signal: go
    - {expect: held, error: pay-0}
    - effects: [anna]

a step can opt out of the comparison:
  needs: [deploys]
  edition: "0.8"
  tasks: *payroll
  events:
    - publish: payroll
    - {expect: suspended, waits_for: go}
    - deploy: {payroll: {do: [{step: pay-0, options: {input: bob, compare: false}}, wait_for_signal: go]}}
    - signal: go
    - expect: done
    - {logged: arguments, times: 0}

equal arguments under two names are no move:
  edition: "0.8"
  tasks:
    remind:
      do:
        - {step: first, options: {input: anna}, do: [effect: mail]}
        - {wait: pause, duration: 10ms}
        - {step: second, options: {input: anna}, do: [effect: mail]}
  events:
    - publish: remind
    - expect: done
    - effects: [mail, mail]

a chunk that is too large is not retried:
  needs: [retries]
  edition: "0.8"
  tasks:
    chat: {attempts: 3, do: [{step: answer, do: [effect: model, write: $bytes1048577]}]}
  events:
    - publish: chat
    - {expect: dead, error: chunk}
    - effects: [model]

an error path publishes nothing at a suspension:
  needs: [scheduling]
  edition: "0.8"
  tasks:
    alert: {do: [effect: alert]}
    order: {do: [{catch: [wait_for_signal: go], do: [await_published: alert, effect: published]}]}
  events:
    - publish: order
    - {expect: suspended, waits_for: go}
    - signal: go
    - expect: done
    - {effects: []}
    - {logged: after its run has ended, times: 1}

a step chooses the delay of its retry even if another has failed first:
  needs: [retries, scheduling]
  edition: "0.8"
  tasks:
    sync:
      attempts: 2
      backoff: 1h
      do:
        - together:
            - {step: plain, do: [reach: began, effect: failing, {fail: down, if: {run: 1}}]}
            - {step: limited, do: [effect: began, reach: failing, sleep: 50, {retry_later: 1ms, if: {run: 1}}]}
  events:
    - publish: sync
    - {expect: done}

a wait inside a step is not retried:
  needs: [retries]
  edition: "0.8"
  tasks: &nested
    chat: {attempts: 3, do: [{step: answer, do: [effect: model, wait_for_signal: go]}]}
  events:
    - publish: chat
    - {expect: dead, error: inside}
    - effects: [model]

without the edition, a strict task retries a mistake and warns once:
  needs: [retries, deploys]
  strict: true
  tasks: *nested
  events:
    - publish: chat
    - expect: dead
    - effects: [model, model, model]
    - {logged: edition, times: 1}
