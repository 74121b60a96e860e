// Package sim runs the real broker and the real client library in a simulated
// world, injects faults, and checks what they do. SIMULATION.md explains how to
// use it.
//
// Applications should not import it: it is machinery of MortarMQ.
//
// Time, disk, network and randomness are simulated, and one goroutine runs
// everything. So a run follows from its plan, and a failure can be repeated.
//
// The life of a run:
//
//   - Package plan makes a plan from a seed, or reads it from a file: a list of
//     events, each at its time.
//   - Run plays it. In the fault phase events start clients, give them work and
//     inject faults (inject.go).
//   - At plan.End the world quiesces: faults end, producers publish the
//     additional messages that the plan asks for, and groups finish their work
//     (world_finish.go). The clients leave, the node stops, its files are
//     verified (check_offline.go), it starts once more, and its logs are read
//     (world_finish.go).
//   - The history of what clients saw is judged, and Result tells the verdict.
//
// One step: the world advances to the next instant at which anything is due
// (world.go). Timers fire, the network and the disk move, the node gets a turn
// (node.go), and so does every client that wants one.
//
// A plan has one node or three (world_cluster.go). The nodes of a cluster are
// checked against each other (check_replica.go, check_promise.go).
//
// The clients are in package internal/actor, and see the nodes only through
// world_actors.go. Package internal/stage has what both sides share: time, the
// network, the hash, the history and the findings.
//
// Some checks run while the world runs (check.go): what the broker acknowledges
// is durable, its state is consistent and within its limits, a restarted node
// has the state that it had at the crash (check_node.go), and nothing comes too
// late (check_late.go). The others run on the complete history: leases and
// backoffs that end too early (check_lease.go), and everything in package
// checker.
//
// A plan's queues are topics of their own, with checks of their own. A model
// follows their ops (check_queue.go, model_job.go), and their history is
// written from the frames at the nodes (check_receive.go).
//
// A plan with the knob machine has no nodes and no clients. Package
// internal/small drives one state machine under the same models (machine.go).
//
// The fault model (model_fault.go) says which faults the node must survive.
// After a fault beyond it the node may refuse to go on, if it names the damage.
// A reason to skip a check is a waiver, and every waiver is counted
// (internal/waiver). Flags and output call it an excuse.
//
// The files inject_* cause faults, model_* keep a plain copy of what should be,
// and check_* compare the nodes with it.
//
// Invariants:
//
//  1. A run follows from its plan alone: one goroutine, virtual time, no map
//     order. cmd/sim checks that with a rolling hash over every effect
//     (internal/stage).
//  2. An event that is taken out of a plan leaves the random choices of the
//     others as they were.
//  3. A run passes without reaching its end only if a fault beyond the fault
//     model explains the node's refusal, or the loss of data.
//  4. No check asks the broker for what it checks. The disk model says what is
//     durable, clients and final logs say what the content is.
//
// Planted bugs (planted.go) show that the checks work. Each is a file in
// planted/ with edits of the broker or of the client library, which only builds
// with the tag faults apply.
package sim
