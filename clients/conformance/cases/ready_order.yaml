# Waits that became ready while no worker ran return in the order in which they became ready.
# The queue is paused meanwhile. The wait `end` makes a later replay find each winner again.

the earlier signal wins:
  needs: [parallel waits]
  tasks:
    order: {do: [list: [race: [wait_for_signal: approve, wait_for_signal: reject], wait_for_signal: end]]}
  events: &signals
    - publish: order
    - &idle {reach_queue: {ready: 0, in_flight: 0}}
    - pause:
    - {signal: reject, value: rejected}
    - {signal: approve, value: approved}
    - resume:
    - *idle
    - {signal: end, value: 1}
    - {expect: done, result: [rejected, 1]}

the earlier signal wins, if the source has it first:
  needs: [parallel waits]
  tasks:
    order: {do: [list: [race: [wait_for_signal: reject, wait_for_signal: approve], wait_for_signal: end]]}
  events: *signals

the earlier signal wins before the first run:
  needs: [parallel waits]
  tasks:
    order: {do: [list: [race: [wait_for_signal: approve, wait_for_signal: reject], wait_for_signal: end]]}
  events: &early
    - publish: order
    - {signal: reject, value: rejected}
    - {signal: approve, value: approved}
    - *idle
    - {signal: end, value: 1}
    - {expect: done, result: [rejected, 1]}

the earlier signal wins before the first run, if the source has it first:
  needs: [parallel waits]
  tasks:
    order: {do: [list: [race: [wait_for_signal: reject, wait_for_signal: approve], wait_for_signal: end]]}
  events: *early

the earlier answer wins against a signal:
  needs: [parallel waits]
  tasks:
    order: {do: [list: [race: [wait_for_signal: approve, {ask: reject, subject: 1}], wait_for_signal: end]]}
  events: &answer
    - publish: order
    - *idle
    - pause:
    - {signal: reject, value: false}
    - {signal: approve, value: approved}
    - resume:
    - *idle
    - {signal: end, value: 1}
    - {expect: done, result: [false, 1]}

the earlier answer wins against a signal, if the source has it first:
  needs: [parallel waits]
  tasks:
    order: {do: [list: [race: [{ask: reject, subject: 1}, wait_for_signal: approve], wait_for_signal: end]]}
  events: *answer

the earlier signal wins against an answer:
  needs: [parallel waits]
  tasks:
    order: {do: [list: [race: [{ask: approve, subject: 1}, wait_for_signal: reject], wait_for_signal: end]]}
  events: &question
    - publish: order
    - *idle
    - pause:
    - {signal: reject, value: rejected}
    - {signal: approve, value: true}
    - resume:
    - *idle
    - {signal: end, value: 1}
    - {expect: done, result: [rejected, 1]}

the earlier signal wins against an answer, if the source has it first:
  needs: [parallel waits]
  tasks:
    order: {do: [list: [race: [wait_for_signal: reject, {ask: approve, subject: 1}], wait_for_signal: end]]}
  events: *question

a signal that is set aside keeps no position for its wait:
  needs: [parallel waits]
  tasks:
    order: {do: [list: [race: [{wait_for_signal: approve, typed: true}, {wait_for_signal: reject, typed: true}], wait_for_signal: end]]}
  events: &typed
    - publish: order
    - *idle
    - pause:
    - {signal: approve, value: junk}
    - {signal: reject, value: {id: 2}}
    - {signal: approve, value: {id: 3}}
    - resume:
    - *idle
    - {signal: end, value: 1}
    - {expect: done, result: [2, 1]}

a signal that is set aside keeps no position for its wait, if the source has it first:
  needs: [parallel waits]
  tasks:
    order: {do: [list: [race: [{wait_for_signal: reject, typed: true}, {wait_for_signal: approve, typed: true}], wait_for_signal: end]]}
  events: *typed

a first wins by its earliest signal:
  needs: [parallel waits]
  tasks:
    order: {do: [list: [race: [wait_for_signal: approve, {first: decision, signals: [reject, withdraw]}], wait_for_signal: end]]}
  events: &first
    - publish: order
    - *idle
    - pause:
    - {signal: reject, value: rejected}
    - {signal: approve, value: approved}
    - resume:
    - *idle
    - {signal: end, value: 1}
    - {expect: done, result: [[reject, rejected], 1]}

a first wins by its earliest signal, if the source has it first:
  needs: [parallel waits]
  tasks:
    order: {do: [list: [race: [{first: decision, signals: [reject, withdraw]}, wait_for_signal: approve], wait_for_signal: end]]}
  events: *first

the earlier child wins:
  needs: [parallel waits]
  tasks:
    part: {queue: other, do: [wait_for_signal: go]}
    order: {do: [list: [race: [{call: c1, task: part, args: {n: 1}}, {call: c2, task: part, args: {n: 2}}], wait_for_signal: end]]}
  events: &children
    - publish: order
    - *idle
    - {expect: suspended, waits_for: go, job: part 1}
    - {expect: suspended, waits_for: go, job: part 2}
    - pause:
    - {signal: go, value: child 2, job: part 2}
    - {expect: done, job: part 2}
    - {signal: go, value: child 1, job: part 1}
    - {expect: done, job: part 1}
    - resume:
    - *idle
    - {signal: end, value: 1, job: order}
    - {expect: done, result: [child 2, 1], job: order}

the earlier child wins, if the source has it first:
  needs: [parallel waits]
  tasks:
    part: {queue: other, do: [wait_for_signal: go]}
    order: {do: [list: [race: [{call: c2, task: part, args: {n: 2}}, {call: c1, task: part, args: {n: 1}}], wait_for_signal: end]]}
  events: *children

the earlier child wins against a signal:
  needs: [parallel waits]
  tasks:
    part: {queue: other, do: [wait_for_signal: go]}
    order: {do: [list: [race: [wait_for_signal: approve, {call: c1, task: part, args: {n: 1}}], wait_for_signal: end]]}
  events: &child
    - publish: order
    - *idle
    - {expect: suspended, waits_for: go, job: part 1}
    - pause:
    - {signal: go, value: child 1, job: part 1}
    - {expect: done, job: part 1}
    - {signal: approve, value: approved, job: order}
    - resume:
    - *idle
    - {signal: end, value: 1, job: order}
    - {expect: done, result: [child 1, 1], job: order}

the earlier child wins against a signal, if the source has it first:
  needs: [parallel waits]
  tasks:
    part: {queue: other, do: [wait_for_signal: go]}
    order: {do: [list: [race: [{call: c1, task: part, args: {n: 1}}, wait_for_signal: approve], wait_for_signal: end]]}
  events: *child

the earlier signal wins against a child:
  needs: [parallel waits]
  tasks:
    part: {queue: other, do: [wait_for_signal: go]}
    order: {do: [list: [race: [{call: c1, task: part, args: {n: 1}}, wait_for_signal: approve], wait_for_signal: end]]}
  events: &child_later
    - publish: order
    - *idle
    - {expect: suspended, waits_for: go, job: part 1}
    - pause:
    - {signal: approve, value: approved, job: order}
    - {signal: go, value: child 1, job: part 1}
    - {expect: done, job: part 1}
    - resume:
    - *idle
    - {signal: end, value: 1, job: order}
    - {expect: done, result: [approved, 1], job: order}

the earlier signal wins against a child, if the source has it first:
  needs: [parallel waits]
  tasks:
    part: {queue: other, do: [wait_for_signal: go]}
    order: {do: [list: [race: [wait_for_signal: approve, {call: c1, task: part, args: {n: 1}}], wait_for_signal: end]]}
  events: *child_later

a first wins by its child:
  needs: [parallel waits]
  tasks:
    part: {queue: other, do: [wait_for_signal: go]}
    order: {do: [{start: c, task: part, args: {n: 1}}, list: [race: [wait_for_signal: approve, {first: work, children: [c]}], wait_for_signal: end]]}
  events: &first_child
    - publish: order
    - *idle
    - {expect: suspended, waits_for: go, job: part 1}
    - pause:
    - {signal: go, value: child 1, job: part 1}
    - {expect: done, job: part 1}
    - {signal: approve, value: approved, job: order}
    - resume:
    - *idle
    - {signal: end, value: 1, job: order}
    - {expect: done, result: [[c, child 1], 1], job: order}

a first wins by its child, if the source has it first:
  needs: [parallel waits]
  tasks:
    part: {queue: other, do: [wait_for_signal: go]}
    order: {do: [{start: c, task: part, args: {n: 1}}, list: [race: [{first: work, children: [c]}, wait_for_signal: approve], wait_for_signal: end]]}
  events: *first_child

a child wins by failing:
  needs: [parallel waits]
  tasks:
    part: {queue: other, do: [wait_for_signal: go]}
    order: {do: [list: [{catch: [race: [wait_for_signal: approve, {call: c1, task: part, args: {n: 1}}]], of: child}, wait_for_signal: end]]}
  events: &failure
    - publish: order
    - *idle
    - {expect: suspended, waits_for: go, job: part 1}
    - pause:
    - cancel: part 1
    - {signal: approve, value: approved, job: order}
    - resume:
    - *idle
    - {signal: end, value: 1, job: order}
    - {expect: done, result: [caught, 1], job: order}

a child wins by failing, if the source has it first:
  needs: [parallel waits]
  tasks:
    part: {queue: other, do: [wait_for_signal: go]}
    order: {do: [list: [{catch: [race: [{call: c1, task: part, args: {n: 1}}, wait_for_signal: approve]], of: child}, wait_for_signal: end]]}
  events: *failure

the earlier sleep wins against a signal:
  needs: [parallel waits]
  tasks:
    clock: {queue: other, do: [{wait: time, duration: 600ms}]}
    order: {do: [list: [race: [wait_for_signal: approve, {wait: nap, duration: 500ms}], wait_for_signal: end]]}
  events: &sleep
    - publish: order
    - *idle
    - pause:
    - publish: clock
    - expect: done
    - {signal: approve, value: approved, job: order}
    - resume:
    - *idle
    - {signal: end, value: 1, job: order}
    - {expect: done, result: [null, 1], job: order}

the earlier sleep wins against a signal, if the source has it first:
  needs: [parallel waits]
  tasks:
    clock: {queue: other, do: [{wait: time, duration: 600ms}]}
    order: {do: [list: [race: [{wait: nap, duration: 500ms}, wait_for_signal: approve], wait_for_signal: end]]}
  events: *sleep

the earlier signal wins against a sleep:
  needs: [parallel waits]
  tasks:
    clock: {queue: other, do: [{wait: time, duration: 3s}]}
    order: {do: [list: [race: [{wait: nap, duration: 3s}, wait_for_signal: approve], wait_for_signal: end]]}
  events: &sleep_later
    - publish: order
    - *idle
    - pause:
    - {signal: approve, value: approved, job: order}
    - publish: clock
    - expect: done
    - resume:
    - *idle
    - {signal: end, value: 1, job: order}
    - {expect: done, result: [approved, 1], job: order}

the earlier signal wins against a sleep, if the source has it first:
  needs: [parallel waits]
  tasks:
    clock: {queue: other, do: [{wait: time, duration: 3s}]}
    order: {do: [list: [race: [wait_for_signal: approve, {wait: nap, duration: 3s}], wait_for_signal: end]]}
  events: *sleep_later

the earlier timeout wins:
  needs: [parallel waits]
  tasks:
    clock: {queue: other, do: [{wait: time, duration: 1600ms}]}
    order: {do: [list: [race: [{wait: nap, duration: 1500ms}, {wait_for_signal: approve, timeout: 400ms}], wait_for_signal: end]]}
  events: &timeouts
    - publish: order
    - *idle
    - pause:
    - publish: clock
    - expect: done
    - resume:
    - *idle
    - {signal: end, value: 1, job: order}
    - {expect: done, result: [timed out, 1], job: order}

the earlier timeout wins, if the source has it first:
  needs: [parallel waits]
  tasks:
    clock: {queue: other, do: [{wait: time, duration: 1600ms}]}
    order: {do: [list: [race: [{wait_for_signal: approve, timeout: 400ms}, {wait: nap, duration: 1500ms}], wait_for_signal: end]]}
  events: *timeouts

a failure that the handler joins with other calls is not saved as caught:
  needs: [parallel waits, retry of a dead job]
  tasks:
    part: {queue: other, attempts: 1, do: [wait_for_signal: go, {fail: no paper, if: {n: 1, visit: 1}}, value: $n]}
    order: {do: [together: [{call: c1, task: part, args: {n: 1}}, {call: c2, task: part, args: {n: 2}}]]}
  events:
    - publish: order
    - *idle
    - {expect: suspended, waits_for: go, job: part 1}
    - {expect: suspended, waits_for: go, job: part 2}
    - pause:
    - {signal: go, job: part 1}
    - {expect: dead, job: part 1}
    - {signal: go, job: part 2}
    - {expect: done, job: part 2}
    - resume:
    - {expect: dead, job: order}
    - retry: order
    - {expect: done, result: [1, 2]}
