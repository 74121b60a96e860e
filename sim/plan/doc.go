// Package plan says what happens in a simulated run. It holds the format of
// plans, the registry of events and knobs, the generator that makes a plan from
// a seed, and the search for a smaller plan that still fails.
//
// Applications should not import it: it is machinery of MortarMQ.
//
// A plan lists events, each at an instant of virtual time: clients start and
// publish, an operator resets a group, the power goes. Knobs configure the
// broker, the clients and the simulated hardware. Package sim runs a plan.
//
// The life of a plan: Draw makes it from a seed, or Parse reads it from text.
// String writes it. When its run breaks a property, Shrink looks for a smaller
// plan that breaks the same property.
//
// The registry (kind.go, knob.go) is the only place that knows the vocabulary.
// Parse, the generator, the table in simulator.md and the output of `cmd/sim
// --list-events` all follow it. A new kind of event needs one entry here and
// one function in package sim that injects it.
//
// Invariants:
//
//  1. A run follows from its plan alone.
//  2. Each event has a seed of its own. An event that is taken out of a plan
//     leaves the random choices of the others as they were.
//  3. The generator forks its randomness by the name of the kind that it draws. A
//     kind that is added or moved in the registry does not change what is drawn
//     for the others. Only a kind that starts clients does: faults are aimed at
//     any client.
//  4. Parse accepts what the registry declares, and nothing else.
package plan
