// Package relay carries the connections of clients and operators from one node
// of a cluster to another (cluster.md, "Relays"). It knows nothing of what they
// carry: the other node checks the caller's token, as if the caller had dialed.
//
// The life of a relay: a node dials the peer port of the other one, with the
// TLS of that port. Both prove that they know the cluster's secret, and the one
// that dialed says for which port and which caller it is (opening.go). From
// then on the connection is one of that port (accept.go). A follower copies a
// client's bytes in both directions (client.go). Its admin port uses
// [Relay.DialAdmin] for each request.
//
// Invariants:
//
//  1. Each relay has a TCP connection of its own, and its bytes never reach a
//     turn of the node that relays. So they cannot queue before a heartbeat.
//  2. What came over TLS goes on only over TLS. What came without is not let
//     into a port that speaks TLS.
//  3. A connection that came over a relay is never relayed.
//  4. A relay ends with the link to its node, and that of a client also when
//     another node leads (routes.go).
//  5. While a node is linked, this node checks that a relay to it opens, and at
//     which address (probe.go).
//
// It repeats nothing. If no relay opens, the caller gets the node's own answer.
package relay
