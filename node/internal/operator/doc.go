// Package operator answers the queries of the admin port.
//
// The life of a query (queue.go): it is queued, and looked at in the turns that
// have budget for it. In a cluster it first waits until the node is known to
// lead still. A question is then answered by package inspect, a backup by
// backups.go, and a transfer of the lead by package cluster.
//
// A change (change.go) reads the records that it needs, proposes its ops, and
// is answered when the last of them is applied. Its kinds are in reset.go,
// redrive.go, move.go, grouppurge.go, set.go, configure.go, publish.go and
// jobs.go. Redrives and moves share walk.go.
//
// Invariants:
//
//  1. At most QueriesMax queries wait.
//  2. A change that was begun is completed, even if its caller has gone.
//
// The package changes the replicated state only by proposing ops.
package operator
