# A deploy makes the replay wait for a call that does not come. That changes the winner of no race.
# A timer wins by a clear margin, because a lead of a few milliseconds is not protected (docs/design/deploys.md, "Limits").

a step keeps its win after an earlier step is removed:
  needs: [deploys]
  edition: "0.8"
  tasks:
    order:
      do:
        - step: audit
        - list: [race: [&quick {step: quote, do: [value: quote]}, sleep: 5000], step: report, wait_for_signal: go]
  events:
    - publish: order
    - {expect: suspended, waits_for: go}
    - deploy: {order: {do: [list: [race: [*quick, sleep: 700], step: report, wait_for_signal: go]]}}
    - {signal: go, value: 1}
    - {expect: done, result: [quote, null, 1]}

a timer keeps its win after an earlier step is removed:
  needs: [deploys]
  edition: "0.8"
  tasks:
    order:
      do:
        - step: audit
        - list:
            - &race
              list:
                - race: [{step: quote, do: [reach: reporting, sleep: 500, effect: quoted, value: quote]}, sleep: 300]
                - {step: report, do: [effect: reporting, reach: quoted, sleep: 300]}
            - wait_for_signal: go
  events:
    - publish: order
    - {expect: suspended, waits_for: go}
    - deploy: {order: {do: [list: [*race, wait_for_signal: go]]}}
    - {signal: go, value: 1}
    - {expect: done, result: [[null, null], 1]}

a timer keeps its win in a pool that shrinks:
  needs: [deploys]
  edition: "0.8"
  tasks: {order: {do: [list: [together: &pool [{step: pack, do: [sleep: 100]}, *race], wait_for_signal: go]]}}
  events:
    - publish: order
    - {expect: suspended, waits_for: go}
    - deploy: {order: {do: [list: [{together: *pool, limit: 1}, wait_for_signal: go]]}}
    - {signal: go, value: 1}
    - {expect: done, result: [[null, [null, null]], 1]}
