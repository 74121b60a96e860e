// Package retention decides, on the leader, what may be removed, and proposes
// the ops for it (broker.md, "Retention").
//
// Applications should not import it: it is machinery of MortarMQ.
//
// A [Planner] works in rounds, a few steps in each turn. A round visits each
// partition whose topic has a retention rule, and then each group, to delete
// those that are idle for too long. The visit of a partition has four parts:
//
//  1. A binary search finds the last record that is too old, or beyond the size
//     limit. It is skipped while its last result still holds. A delayed message
//     ages from its due time, and removal by age stops at the first young one.
//  2. A walk over the topic's groups finds their lowest ack floor. With
//     retention_force it proposes a Drop for each group that is in the way.
//  3. A Trim is proposed, if there are records to remove at the front.
//  4. A walk goes over the segments above the first message that stays, as far
//     as all groups have read or cancelled. A settled segment that a rule
//     removes as a whole, becomes a gap (gap.go). One that keeps a few
//     messages gets holes between them (holes.go).
//
// Twice in erase_within_ms, an erasure comes before part 4. It takes all that a
// rule removes out of the segments, however little that frees (erasure.go).
//
// A hidden partition gets parts 1 and 3 if it has an age, and 2 to 4 if it has
// a pin (hidden.go). Partitions without a grace are also trimmed between rounds
// (prompt.go).
//
// # Invariants
//
//  1. Nothing is proposed while a change of settings is in the log's queue. So
//     each op is applied under the settings by which it was planned.
//  2. At most pendingMax ops and one read are in flight. A round begins when
//     the ops of the last one are applied.
//  3. All that a Planner remembers may be lost. That only delays a removal.
//  4. Without any rule there are only the rounds of erasures.
//
// # What it does not do
//
// It does not protect unsettled messages: Apply removes nothing that a group
// needs, whatever a Trim says. It deletes no file.
package retention
