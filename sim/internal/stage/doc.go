// Package stage has what the nodes, clients and checks of one simulated run
// share: the plan, virtual time with its timers, the network, the hash and the
// trace, the history, the findings, and the counts of waivers.
//
// It knows no node, no client and no check. Package sim moves its time.
//
// Invariants:
//
//  1. All that is in the hash went through Record or RecordOf. Trace and
//     Waived leave the hash alone.
//  2. The first Fail stops the run. Later ones are dropped.
package stage
