# After a backlog, the branch of an earlier event has time for its steps and its further waits.

a signal and its step win against a later signal:
  needs: [parallel waits]
  tasks:
    clock: {queue: other, do: [{wait: time, duration: 2s}]}
    order: {do: [list: [race: [wait_for_signal: approve, list: [wait_for_signal: reject, {step: audit, do: [value: audited]}]], wait_for_signal: end]]}
  events: &veto
    - publish: order
    - {reach_queue: {ready: 0, in_flight: 0}}
    - pause:
    - {signal: reject, value: rejected, job: order}
    - publish: clock
    - expect: done
    - {signal: approve, value: approved, job: order}
    - resume:
    - {reach_queue: {ready: 0, in_flight: 0}}
    - {signal: end, value: 1, job: order}
    - {expect: done, result: [[rejected, audited], 1], job: order}

a signal and its step win against a later signal, if the source has it first:
  needs: [parallel waits]
  tasks:
    clock: {queue: other, do: [{wait: time, duration: 2s}]}
    order: {do: [list: [race: [list: [wait_for_signal: reject, {step: audit, do: [value: audited]}], wait_for_signal: approve], wait_for_signal: end]]}
  events: *veto

a signal and its step win against a later deadline:
  needs: [parallel waits]
  tasks:
    clock: {queue: other, do: [{wait: time, duration: 3s}]}
    order: {do: [list: [race: [{wait: deadline, duration: 3s}, list: [wait_for_signal: approve, {step: audit, do: [value: audited]}]], wait_for_signal: end]]}
  events: &audited
    - publish: order
    - {reach_queue: {ready: 0, in_flight: 0}}
    - pause:
    - {signal: approve, value: approved, job: order}
    - publish: clock
    - expect: done
    - resume:
    - {reach_queue: {ready: 0, in_flight: 0}}
    - {signal: end, value: 1, job: order}
    - {expect: done, result: [[approved, audited], 1], job: order}

a signal and its step win against a later deadline, if the source has it first:
  needs: [parallel waits]
  tasks:
    clock: {queue: other, do: [{wait: time, duration: 3s}]}
    order: {do: [list: [race: [list: [wait_for_signal: approve, {step: audit, do: [value: audited]}], {wait: deadline, duration: 3s}], wait_for_signal: end]]}
  events: *audited

two signals in turn win against a later deadline:
  needs: [parallel waits]
  tasks:
    clock: {queue: other, do: [{wait: time, duration: 3s}]}
    order: {do: [list: [race: [{wait: deadline, duration: 3s}, list: [wait_for_signal: manager, wait_for_signal: finance]], wait_for_signal: end]]}
  events: &chain
    - publish: order
    - {reach_queue: {ready: 0, in_flight: 0}}
    - pause:
    - {signal: manager, value: m, job: order}
    - {signal: finance, value: f, job: order}
    - publish: clock
    - expect: done
    - resume:
    - {reach_queue: {ready: 0, in_flight: 0}}
    - {signal: end, value: 1, job: order}
    - {expect: done, result: [[m, f], 1], job: order}

two signals in turn win against a later deadline, if the source has it first:
  needs: [parallel waits]
  tasks:
    clock: {queue: other, do: [{wait: time, duration: 3s}]}
    order: {do: [list: [race: [list: [wait_for_signal: manager, wait_for_signal: finance], {wait: deadline, duration: 3s}], wait_for_signal: end]]}
  events: *chain

two signals in turn win against a later signal:
  needs: [parallel waits]
  tasks:
    clock: {queue: other, do: [{wait: time, duration: 2s}]}
    order: {do: [list: [race: [wait_for_signal: reject, list: [wait_for_signal: manager, wait_for_signal: finance]], wait_for_signal: end]]}
  events: &chain_reject
    - publish: order
    - {reach_queue: {ready: 0, in_flight: 0}}
    - pause:
    - {signal: manager, value: m, job: order}
    - {signal: finance, value: f, job: order}
    - publish: clock
    - expect: done
    - {signal: reject, value: rejected, job: order}
    - resume:
    - {reach_queue: {ready: 0, in_flight: 0}}
    - {signal: end, value: 1, job: order}
    - {expect: done, result: [[m, f], 1], job: order}

two signals in turn win against a later signal, if the source has it first:
  needs: [parallel waits]
  tasks:
    clock: {queue: other, do: [{wait: time, duration: 2s}]}
    order: {do: [list: [race: [list: [wait_for_signal: manager, wait_for_signal: finance], wait_for_signal: reject], wait_for_signal: end]]}
  events: *chain_reject

a signal wins between two signals in turn:
  needs: [parallel waits]
  tasks:
    clock: {queue: other, do: [{wait: time, duration: 1s}]}
    order: {do: [list: [race: [list: [wait_for_signal: manager, wait_for_signal: finance], wait_for_signal: reject], wait_for_signal: end]]}
  events: &chain_between
    - publish: order
    - {reach_queue: {ready: 0, in_flight: 0}}
    - pause:
    - {signal: manager, value: m, job: order}
    - {signal: reject, value: rejected, job: order}
    - publish: clock
    - expect: done
    - {signal: finance, value: f, job: order}
    - resume:
    - {reach_queue: {ready: 0, in_flight: 0}}
    - {signal: end, value: 1, job: order}
    - {expect: done, result: [rejected, 1], job: order}

a signal wins between two signals in turn, if the source has it first:
  needs: [parallel waits]
  tasks:
    clock: {queue: other, do: [{wait: time, duration: 1s}]}
    order: {do: [list: [race: [wait_for_signal: reject, list: [wait_for_signal: manager, wait_for_signal: finance]], wait_for_signal: end]]}
  events: *chain_between
