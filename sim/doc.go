// Package sim runs the real broker and the real client library in a simulated
// world, injects faults, and checks what they do. SIMULATION.md explains how to
// use it.
//
// Applications should not import it: it is machinery of MortarMQ.
//
// Time, disk, network and randomness are simulated, and one goroutine runs
// everything. So the plan alone determines a run, and every failure can be
// reproduced.
//
// The life of a run:
//
//   - Package plan generates a plan from a seed, or reads one from a file. A
//     plan is a list of timed events.
//   - Run plays the plan. In the fault phase, events start clients, give them
//     work and inject faults (inject.go).
//   - At plan.End the world quiesces: faults end, producers publish the
//     additional messages that the plan asks for, and groups finish their work
//     (world_finish.go). The clients disconnect, the node stops, its files are
//     verified (check_offline.go), it starts once more, and its logs are read
//     (world_finish.go).
//   - The history of what clients saw is checked, and Result reports the
//     verdict.
//
// In each step, the world advances to the next instant at which anything is due
// (world.go). Timers fire, the network and the disk make progress, the node
// runs one turn of its event loop (node.go), and so does every client that has
// work to do.
//
// A plan has one node or three (world_cluster.go). The nodes of a cluster are
// checked against each other (check_replica.go, check_promise.go).
//
// The clients are in package internal/actor, and see the nodes only through
// world_actors.go. Package internal/stage has the state that nodes and clients
// share: time, the network, the hash, the history and the findings.
//
// Some checks run while the world runs (check.go): everything that the broker
// acknowledges is durable, its state is consistent and within its limits, a
// restarted node has the state that it had at the crash (check_node.go), and
// nothing happens too late (check_late.go). The other checks run on the
// complete history. They are the checks for leases and backoffs that end too
// early (check_lease.go), and everything in package checker.
//
// A plan's queues are separate topics, with separate checks. A reference model
// follows their ops (check_queue.go, model_job.go), and their history is
// recorded from the frames that the nodes receive and send (check_receive.go).
//
// A plan with the knob machine has no nodes and no clients. Package
// internal/machinesim drives one state machine under the same models
// (machine.go).
//
// The fault model (model_fault.go) says which faults the node must survive.
// After a fault beyond the model, the node may refuse to continue, provided
// that it identifies the damage. A waiver is a reason to skip a check, and
// every waiver is counted (internal/waiver). Flags and output call a waiver an
// excuse.
//
// The files inject_* cause faults, model_* keep a simple copy of the expected
// state, and check_* compare the nodes with that copy. They are one package,
// because the checks read the models' fields, and both read the insides of the
// nodes: a boundary between them would have over 200 names.
//
// Invariants:
//
//  1. The plan alone determines a run: there is one goroutine, time is virtual,
//     and nothing depends on the iteration order of a map. cmd/sim checks this
//     with a rolling hash over every effect (internal/stage).
//  2. Removing an event from a plan does not change the random choices of the
//     other events.
//  3. A run passes without reaching its end only if a fault beyond the fault
//     model explains the node's refusal, or the loss of data.
//  4. No check trusts the broker for the fact that it verifies. The simulated
//     disk says what is durable, and the clients and the final logs say what
//     the content is.
//
// Planted bugs (planted.go) show that the checks work. Each bug is a file in
// planted/ with edits to the broker or the client library. The edits apply only
// in builds with the tag faults.
package sim
