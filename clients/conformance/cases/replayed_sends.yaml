# A replay skips a publish that equals an earlier one, sends one that is new, and holds the job in doubt.

a publish with equal arguments is sent once:
  needs: [scheduling]
  tasks:
    mail: &mail {do: [effect: mail]}
    order:
      do:
        - &letter {publish: mail, args: {data: {a: 1, b: 2, c: 3, d: 4, e: 5, f: 6, g: 7, h: 8, i: 9}}}
        - {publish: mail, args: {n: 100}}
        - {wait: first, duration: 10ms}
        - *letter
        - {wait: second, duration: 10ms}
        - {wait: third, duration: 10ms}
        - publish: mail
  events:
    - publish: order
    - {expect: done, result: job 4}
    - reach_queue: {ready: 0, in_flight: 0}
    - counts: {mail: 4}

a list whose item was replaced holds the job, until it proceeds:
  needs: [deploys]
  tasks:
    mail: &numbered {do: [effect: $n]}
    order: {do: [{publish: mail, args: {n: 1}}, {publish: mail, args: {n: 2}}, wait_for_signal: go]}
  events:
    - publish: order
    - {expect: suspended, waits_for: go}
    - reach: "2"
    - deploy:
        mail: *numbered
        order: {do: [{publish: mail, args: {n: 1}}, {publish: mail, args: {n: 3}}, wait_for_signal: go, {wait: pause, duration: 10ms}]}
    - signal: go
    - {expect: held, error: sends something else outside steps}
    - effects: ["1", "2"]
    - proceed: order
    - expect: done
    - reach_queue: {ready: 0, in_flight: 0}
    - effects: ["1", "2", "3"]

a publish whose arguments vary holds the job:
  needs: [handles]
  tasks:
    mail: *mail
    order: {do: [{publish: mail, args: {n: $run}}, {wait: pause, duration: 10ms}]}
  events:
    - publish: order
    - {expect: held, error: "sends something else outside steps(.|\\n)*an (id|ID)"}

a varying publish before the wait for a started child holds the job:
  needs: [scheduling]
  tasks:
    mail: *mail
    pack: {do: [wait_for_signal: packed]}
    order: {do: [{start: pack, task: pack, args: {n: 1}}, {publish: mail, args: {n: $run}}, result: pack]}
  events:
    - publish: order
    - {expect: suspended, waits_for: pack}
    - {expect: suspended, job: pack 1, waits_for: packed}
    - {signal: packed, job: pack 1}
    - {expect: held, job: order, error: sends something else outside steps}
    - counts: {mail: 1}

a varying publish that gets an id as its hold advises is sent once more:
  needs: [deploys]
  tasks:
    mail: *mail
    order: {do: [{publish: mail, args: {n: $run}}, wait_for_signal: go]}
  events:
    - publish: order
    - {expect: suspended, waits_for: go}
    - signal: go
    - {expect: held, error: sends it once more}
    - deploy:
        mail: *mail
        order: {do: [{publish: mail, args: {n: $run}, options: {id: mail-17}}, wait_for_signal: go, {wait: pause, duration: 10ms}]}
      version: v2
    - expect: done
    - reach_queue: {ready: 0, in_flight: 0}
    - counts: {mail: 2}

a retry of a plain task may publish other arguments:
  needs: [retries]
  tasks:
    mail: *mail
    order: {attempts: 2, do: [{publish: mail, args: {n: $run}}, {fail: down, if: {visit: 1}}, publish: mail]}
  events:
    - publish: order
    - {expect: done, result: job 3}

a publish with an empty id is sent once:
  needs: [scheduling]
  tasks:
    mail: *mail
    order: {do: [{publish: mail, options: {id: ""}}, {wait: pause, duration: 10ms}, publish: mail]}
  events:
    - publish: order
    - {expect: done, result: job 2}

a publish that a deploy has added before another one is sent once:
  needs: [deploys]
  tasks:
    mail: *mail
    audit: &audit {do: [effect: audit]}
    order: {do: [{publish: mail, args: {n: 1}}, wait_for_signal: go]}
  events:
    - publish: order
    - {expect: suspended, waits_for: go}
    - reach: mail
    - deploy:
        mail: *mail
        audit: *audit
        order:
          do:
            - publish: audit
            - {publish: mail, args: {data: {to: support}}}
            - {publish: mail, args: {n: 1}}
            - wait_for_signal: go
            - {wait: pause, duration: 10ms}
    - signal: go
    - expect: done
    - reach_queue: {ready: 0, in_flight: 0}
    - counts: {mail: 2, audit: 1}

a list that has grown and shrunk holds the job, until it proceeds:
  needs: [deploys]
  tasks:
    mail: *numbered
    order: {do: [{publish: mail, args: {n: 1}}, {publish: mail, args: {n: 2}}, wait_for_signal: go]}
  events:
    - publish: order
    - {expect: suspended, waits_for: go}
    - reach: "2"
    - deploy:
        mail: *numbered
        order: {do: [{publish: mail, args: {n: 2}}, {publish: mail, args: {n: 3}}, wait_for_signal: go, {wait: pause, duration: 10ms}]}
    - signal: go
    - {expect: held, error: sends something else outside steps}
    - effects: ["1", "2"]
    - proceed: order
    - expect: done
    - reach_queue: {ready: 0, in_flight: 0}
    - effects: ["1", "2", "3"]

publishes that move into steps as a hold advises are sent once:
  needs: [deploys]
  tasks:
    mail: *numbered
    order: {do: [{publish: mail, args: {n: 1}}, {publish: mail, args: {n: 2}}, wait_for_signal: go]}
  events:
    - publish: order
    - {expect: suspended, waits_for: go}
    - reach: "2"
    - deploy:
        mail: *numbered
        order: {do: [{publish: mail, args: {n: 3}}, wait_for_signal: go]}
    - signal: go
    - {expect: held, error: "a step that runs only if .*atched.* is true for the step.s name"}
    - deploy:
        mail: *numbered
        order:
          do:
            - {patched: mail-1, do: [{step: mail-1, do: [{publish: mail, args: {n: 3}}]}]}
            - wait_for_signal: go
            - {patched: mail-2, do: [{step: mail-2, do: [{publish: mail, args: {n: 4}}]}]}
            - {wait: pause, duration: 10ms}
      version: v3
    - expect: done
    - reach_queue: {ready: 0, in_flight: 0}
    - effects: ["1", "2", "4"]

a list that has shrunk to another item holds the job, until it proceeds:
  needs: [deploys]
  tasks:
    mail: *numbered
    order: {do: [{publish: mail, args: {n: 1}}, {publish: mail, args: {n: 2}}, wait_for_signal: go]}
  events:
    - publish: order
    - {expect: suspended, waits_for: go}
    - reach: "2"
    - deploy:
        mail: *numbered
        order: {do: [{publish: mail, args: {n: 3}}, wait_for_signal: go, {wait: pause, duration: 10ms}]}
    - signal: go
    - {expect: held, error: sends something else outside steps}
    - proceed: order
    - expect: done
    - reach_queue: {ready: 0, in_flight: 0}
    - effects: ["1", "2", "3"]

a job that proceeds past an open wait loses no publish:
  needs: [deploys]
  tasks:
    mail: *numbered
    order: {do: [{publish: mail, args: {n: 1}}, {publish: mail, args: {n: 2}}, wait_for_signal: go]}
  events:
    - publish: order
    - {expect: suspended, waits_for: go}
    - reach: "2"
    - deploy:
        mail: *numbered
        order: {do: [{publish: mail, args: {n: 3}}, wait_for_signal: go, {wait: pause, duration: 10ms}]}
    - wake: order
    - {expect: held, error: sends something else outside steps}
    - proceed: order
    - reach: "3"
    - signal: go
    - expect: done
    - reach_queue: {ready: 0, in_flight: 0}
    - effects: ["1", "2", "3"]

proceeding past an open wait sends only the new items of a list, each time:
  needs: [deploys]
  tasks:
    mail: *numbered
    order: {do: [{publish: mail, args: {n: 1}}, {publish: mail, args: {n: 2}}, wait_for_signal: go]}
  events:
    - publish: order
    - {expect: suspended, waits_for: go}
    - reach: "2"
    - deploy:
        mail: *numbered
        order: {do: [{publish: mail, args: {n: 2}}, {publish: mail, args: {n: 3}}, wait_for_signal: go]}
    - wake: order
    - {expect: held, error: sends something else outside steps}
    - proceed: order
    - {expect: suspended, waits_for: go}
    - reach: "3"
    - reach_queue: {ready: 0, in_flight: 0}
    - effects: ["1", "2", "3"]
    - deploy:
        mail: *numbered
        order: {do: [{publish: mail, args: {n: 2}}, {publish: mail, args: {n: 4}}, wait_for_signal: go]}
      version: v3
    - wake: order
    - {expect: held, error: sends something else outside steps}
    - proceed: order
    - reach: "4"
    - signal: go
    - expect: done
    - reach_queue: {ready: 0, in_flight: 0}
    - effects: ["1", "2", "3", "4"]

a job that is held for another reason repeats no publish when it proceeds:
  needs: [deploys]
  tasks:
    mail: *mail
    order: {do: [publish: mail, wait_for_signal: go]}
  events:
    - publish: order
    - {expect: suspended, waits_for: go}
    - deploy: {mail: *mail, order: {do: [publish: mail, {wait: pause, duration: 10ms}]}}
    - wake: order
    - {expect: held}
    - proceed: order
    - expect: done
    - reach_queue: {ready: 0, in_flight: 0}
    - counts: {mail: 1}

a varying publish before the first call needs to proceed only once:
  needs: [deploys]
  tasks:
    mail: *mail
    order: {do: [{publish: mail, args: {n: $run}}, {wait: first, duration: 10ms}, {wait: second, duration: 10ms}]}
  events:
    - publish: order
    - {expect: held, error: sends something else outside steps}
    - proceed: order
    - expect: done
    - reach_queue: {ready: 0, in_flight: 0}
    - counts: {mail: 2}

varying publishes before timers need to proceed only once:
  needs: [deploys]
  tasks:
    mail: *mail
    order:
      do:
        - {step: load, do: [effect: load]}
        - {publish: mail, args: {n: 100}}
        - {publish: mail, args: {n: $run}}
        - {wait: first, duration: 10ms}
        - {publish: mail, args: {data: {round: 2}, n: $run}}
        - {wait: second, duration: 10ms}
        - {wait: third, duration: 10ms}
  events:
    - publish: order
    - {expect: held, error: sends something else outside steps}
    - proceed: order
    - expect: done
    - reach_queue: {ready: 0, in_flight: 0}
    - counts: {load: 1, mail: 4}

proceeding accepts a varying publish only for its receiver:
  needs: [deploys]
  tasks:
    mail: *mail
    audit: *audit
    order:
      do:
        - {publish: mail, args: {n: $run}}
        - wait_for_signal: go
        - {wait: first, duration: 10ms}
        - {publish: audit, args: {n: $run}}
        - {wait: second, duration: 10ms}
  events:
    - publish: order
    - {expect: suspended, waits_for: go}
    - signal: go
    - {expect: held, error: sends something else outside steps}
    - proceed: order
    - reach: audit
    - {expect: held, error: sends something else outside steps}
    - proceed: order
    - expect: done
    - reach_queue: {ready: 0, in_flight: 0}
    - counts: {mail: 2, audit: 2}

a retry from a step repeats a publish of a job that was held:
  needs: [deploys, retry from a step]
  tasks:
    mail: *mail
    order: &charged {do: [{step: charge, do: [effect: charge]}, publish: mail, wait_for_signal: go, reject: lost]}
  events:
    - publish: order
    - {expect: suspended, waits_for: go}
    - deploy: {mail: *mail, order: {do: [wait_for_signal: other]}}
    - wake: order
    - {expect: held}
    - {deploy: {mail: *mail, order: *charged}, version: v3}
    - {expect: suspended, waits_for: go}
    - signal: go
    - expect: dead
    - {retry: order, from_step: charge}
    - signal: go
    - expect: dead
    - reach_queue: {ready: 0, in_flight: 0}
    - counts: {charge: 2, mail: 2}

a list that has only shrunk sends nothing:
  needs: [deploys]
  tasks:
    mail: *numbered
    order: {do: [{publish: mail, args: {n: 1}}, {publish: mail, args: {n: 2}}, wait_for_signal: go]}
  events:
    - publish: order
    - {expect: suspended, waits_for: go}
    - deploy: {mail: *numbered, order: {do: [{publish: mail, args: {n: 2}}, wait_for_signal: go, publish: mail]}}
    - signal: go
    - {expect: done, result: job 3}

a longer list of varying publishes holds the job:
  needs: [deploys]
  tasks:
    mail: *mail
    order: {do: [{repeat: 2, do: [{publish: mail, args: {n: $run}}]}, wait_for_signal: go]}
  events:
    - publish: order
    - {expect: suspended, waits_for: go}
    - deploy: {mail: *mail, order: {do: [{repeat: 3, do: [{publish: mail, args: {n: $run}}]}, wait_for_signal: go]}}
    - signal: go
    - {expect: held, error: sends something else outside steps}
    - reach_queue: {ready: 0, in_flight: 0}
    - counts: {mail: 2}

many publishes before the wait for a started child are sent once:
  needs: [scheduling]
  tasks:
    mail: *mail
    pack: {do: [wait_for_signal: packed]}
    order: {do: [{start: pack, task: pack, args: {n: 1}}, {repeat: 70, do: [{publish: mail, args: {n: $i}}]}, result: pack]}
  events:
    - publish: order
    - {expect: suspended, waits_for: pack}
    - {expect: suspended, job: pack 1, waits_for: packed}
    - {signal: packed, job: pack 1}
    - {expect: done, job: order}
    - reach_queue: {ready: 0, in_flight: 0}
    - counts: {mail: 70}

retries skip many publishes before their errors:
  needs: [retries]
  tasks:
    mail: *mail
    order:
      attempts: 3
      do:
        - {step: load, do: [effect: load]}
        - {repeat: 70, do: [{publish: mail, args: {n: $i}}]}
        - {fail: down, if: {visit: 1}}
        - {repeat: 70, do: [{publish: mail, args: {n: $i}}]}
        - {fail: still down, if: {visit: 1}}
        - publish: mail
  events:
    - publish: order
    - {expect: done, result: job 141}

a retry is held before it repeats a publish beyond the limit:
  needs: [retries, deploys]
  large: true
  tasks:
    mail: *mail
    order:
      attempts: 2
      do:
        - {step: load, do: [effect: load]}
        - {repeat: 1025, do: [{publish: mail, args: {n: $i}}]}
        - {fail: down, if: {visit: 1}}
        - {wait: pause, duration: 10ms}
  events:
    - publish: order
    - {expect: held, error: remembers only 1024}
    - reach_queue: {ready: 0, in_flight: 0}
    - counts: {load: 1, mail: 1025}

a retry of a workflow skips the publishes before its error:
  needs: [retries]
  tasks:
    mail: *mail
    order:
      attempts: 3
      do:
        - {step: charge, do: [effect: charge]}
        - {publish: mail, args: {n: 1}}
        - {fail: down, if: {visit: 1}}
        - {publish: mail, args: {n: 1}}
        - {fail: still down, if: {visit: 1}}
        - {wait: pause, duration: 10ms}
        - {publish: mail, args: {n: 2}}
  events:
    - publish: order
    - {expect: done, result: job 3}

a retry sends another publish than the failed run has sent in its place:
  needs: [retries]
  tasks:
    mail: *mail
    order:
      attempts: 2
      do:
        - {step: charge, do: [effect: charge]}
        - {publish: mail, args: {n: 1}, if: {visit: 1}}
        - {fail: down, if: {visit: 1}}
        - {publish: mail, args: {n: 2}}
        - {wait: pause, duration: 10ms}
        - {publish: mail, args: {n: 1}}
  events:
    - publish: order
    - {expect: done, result: job 3}

a retry of a plain task repeats its publish:
  needs: [retries]
  tasks:
    mail: *mail
    order: {attempts: 2, do: [publish: mail, {fail: down, if: {visit: 1}}, publish: mail]}
  events:
    - publish: order
    - {expect: done, result: job 3}

a retry of a dead workflow skips the publish after its last step:
  needs: [retry of a dead job, scheduling]
  tasks:
    mail: *mail
    order: {do: [{step: charge, do: [effect: charge]}, publish: mail, effect: told, reject: lost]}
  events:
    - publish: order
    - expect: dead
    - retry: order
    - expect: dead
    - reach_queue: {ready: 0, in_flight: 0}
    - counts: {charge: 1, told: 2, mail: 1}

a retry from a step repeats the publish after that step:
  needs: [retry from a step, scheduling]
  tasks:
    mail: *mail
    order: {do: [{step: charge, do: [effect: charge]}, {wait: pause, duration: 10ms}, publish: mail, reject: lost]}
  events:
    - publish: order
    - expect: dead
    - {retry: order, from_step: charge}
    - expect: dead
    - reach_queue: {ready: 0, in_flight: 0}
    - counts: {charge: 2, mail: 2}
