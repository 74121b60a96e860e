a workflow that dies in its first step can be cancelled:
  needs: [handles]
  tasks:
    order: {do: [{step: charge, do: [fail: declined]}]}
  events:
    - publish: order
    - expect: dead
    - cancel: order
    - expect: cancelled

a cancel leaves a plain dead job alone:
  needs: [handles]
  tasks:
    mail: {do: [fail: bounced]}
  events:
    - publish: mail
    - expect: dead
    - cancel: mail
    - expect: dead

a signal makes a job a workflow, which can be cancelled when it is dead:
  needs: [handles]
  tasks:
    mail: {do: [fail: bounced]}
  events:
    - publish: mail
    - signal: go
    - expect: dead
    - cancel: mail
    - expect: cancelled

a dead job that gets a signal can be cancelled:
  needs: [handles]
  tasks:
    mail: {do: [fail: bounced]}
  events:
    - publish: mail
    - expect: dead
    - signal: go
    - cancel: mail
    - expect: cancelled

a cancel reaches a dead job below a finished child:
  needs: [handles]
  tasks:
    leaf: {do: [fail: no paper]}
    branch: {do: [{map: all, task: leaf, items: [1], allow_failures: true}, value: done]}
    sleeper: {do: [wait_for_signal: never]}
    root: {do: [{call: first, task: branch}, {call: second, task: sleeper}]}
  events:
    - publish: root
    - {expect: suspended, job: sleeper 0, waits_for: never}
    - {expect: suspended, waits_for: second}
    - cancel: root
    # One sweep cancels both, and only the end of a living job can be awaited.
    - {expect: cancelled, job: sleeper 0}
    - {expect: cancelled, job: leaf 1}
    - {expect: done, job: branch 0}
