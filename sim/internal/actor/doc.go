// Package actor has the processes of a simulated run that are outside the
// nodes:
//
//   - coreClient is a producer or consumer that uses the client library.
//   - rawClient speaks the protocol without the library, in one of three roles:
//     at random, after a script, or as a worker that dies of poison messages.
//   - hostile sends what no client may send.
//   - guest is a user whose rights keep changing.
//   - admin declares topics. topicDiscarder and topicReplacer delete one in use.
//   - operator and adminQueries use a node's admin side.
//   - workflowWorker runs workflows, and workflowOperator interferes with them.
//   - entityClient and entityOperator do the same for named ones with hooks.
//
// An event of the plan starts an actor or gives it work (events.go). Type
// Actors gives it turns until the run ends. An actor writes what it sees into
// the history, and checks at once what a client can check alone.
//
// Invariants:
//
//  1. Package sim sees only type Actors, never a single actor.
//  2. An actor reaches nodes, faults and their checks only through the
//     interfaces of outside.go.
package actor
