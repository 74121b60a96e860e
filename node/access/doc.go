// Package access says who may do what: users, their tokens and access keys,
// their rights by topic pattern, and their quotas (docs/operate/access.md).
//
// Applications should not import it: it is machinery of MortarMQ.
//
// Package config makes Users from the users file. The node gets them with its
// configuration, and each later version as an input. They are not replicated:
// like every limit that the leader applies before it proposes an op, they are
// unknown to Apply.
//
// # Invariants
//
//  1. Users never change once they are made, so goroutines share them.
//  2. A digest belongs to one user, and so does the id of an access key.
//  3. A right follows from the name of a topic, whether or not it exists.
//  4. No wildcard stands for the suffix of a .dlq topic. Otherwise "orders.*" would
//     give away the dead letters of "orders".
//
// # What it does not do
//
// It refuses nothing and counts nothing: packages session and admin do.
package access
