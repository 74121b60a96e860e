// Package promotion turns the directory of a stopped standby into that of an
// only voter (membership.md, "Promotion").
//
//	contact.go    what a running member stores for that moment
//	promotion.go  the checks and the question, in their order
//	probe.go      whether a voter still responds
//	directory.go  reads the superblock, and has a node without ports convert it
//
// Invariants:
//
//  1. No file changes until all checks have passed and the operator has agreed.
//  2. One write of the superblock is the whole promotion.
//  3. The node never leads here, so retention removes nothing.
package promotion
