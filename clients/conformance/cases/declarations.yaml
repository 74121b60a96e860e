# What a starting worker and a sync do with the app's settings and schedules.

a worker adds a missing setting, and only a sync overwrites one:
  needs: [declarations]
  queues: {main: {max_running: 5, delivery_max_attempts: 7}}
  tasks: {mail: {}}
  events:
    - create: {max_running: 1}
    - publish: mail
    - expect: done
    - settings: {max_running: 1, delivery_max_attempts: 7}
    - {logged: max_running, times: 1}
    - {logged: not created by an app, times: 0}
    - sync:
    - settings: {max_running: 5}

a worker warns of a queue that does not retry for a day:
  needs: [declarations]
  queues: {main: {}}
  tasks: {mail: {}}
  events:
    - create: {}
    - publish: mail
    - expect: done
    - {logged: not created by an app, times: 1}
    - settings: {delivery_max_attempts: 5}

a worker does not warn of that if its tasks have their own attempts:
  needs: [declarations]
  queues: {main: {}}
  tasks: {mail: {attempts: 3}}
  events:
    - create: {}
    - publish: mail
    - expect: done
    - {logged: not created by an app, times: 0}

a worker warns of a schedule that differs or is no longer declared:
  needs: [declarations]
  tasks:
    same: {every: 300d}
    changed: {every: 200d}
    stopped: {}
  events:
    - publish: stopped
    - {schedule: same, task: same}
    - {schedule: changed, task: changed}
    - {schedule: stopped, task: stopped}
    - {schedule: removed, task: removed}
    - {schedule: manual, task: stopped}
    - expect: done
    - {logged: differs, times: 1}
    - {logged: (stopped|removed).* is no longer declared, times: 2}
    - {logged: same|manual, times: 0}
