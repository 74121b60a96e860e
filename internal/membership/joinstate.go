package membership

// JoinState is what a superblock says about joins. A start must refuse or
// convert a directory before it has read the membership from the log, so this
// is kept beside it. The numbers are on disk.
type JoinState uint8

// The states.
const (
	// NoJoins is the state of one of three founders, and of a single node that
	// was never prepared for joins.
	NoJoins JoinState = iota
	// AcceptsJoins is that of a single node which other nodes may join.
	AcceptsJoins
	// Joined says that the membership may have other nodes because of a join.
	Joined
	// Joining is Joined for a newcomer that has no complete copy yet.
	Joining
)
