// Package retention decides, on the leader, what may be removed, and proposes
// the ops for it (broker.md, "Retention").
//
// Applications should not import it: it is machinery of MortarMQ.
//
// A [Planner] works in rounds. A round visits each partition whose topic has a
// rule, and then each group. A visit of a partition has four parts:
//
//  1. A binary search finds the last record that is too old, or beyond the
//     size. It is left out while its last result still holds. Age stops at the
//     first message whose due time is not old.
//  2. A walk over the topic's groups finds their lowest floor. With force it
//     proposes a Drop for each group that is in the way.
//  3. A Trim is proposed, if there is something to take.
//  4. A walk goes over the segments above the first message that stays, as far
//     as all groups have come. Each that is settled, and that a rule takes as a
//     whole, becomes a gap (gap.go).
//
// # Invariants
//
//  1. Nothing is proposed while a change of settings is in the log's queue. So
//     each op is applied under the settings by which it was planned.
//  2. At most pendingMax ops wait, and one read. A round begins when the ops of
//     the last one are applied.
//  3. All that a Planner remembers may be lost. That only delays a removal.
//  4. Without any rule there are no rounds, and no turns for them.
//
// # What it does not do
//
// It does not guard what is unsettled: Apply takes nothing that a group
// needs, whatever a Trim says. It removes no file.
package retention
