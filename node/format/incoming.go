package format

// Names in a data directory that gets a checkpoint from another node
// (formats.md, "A copy from another node").
const (
	SuperblockName = "superblock.mmsb"
	JournalDir     = "journal"
	// IncomingDir has the copy. It counts once it has a superblock.
	IncomingDir = "incoming"
)

// BallastName is a file of zeros that holds the room for a checkpoint.
const BallastName = "ballast"

// Incoming returns the place in a copy of what will be at path.
func Incoming(path string) string { return IncomingDir + "/" + path }
