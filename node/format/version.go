package format

import (
	"strconv"

	"github.com/mortarmq/mortarmq/node/op"
)

// One number, the format version, covers everything in a data directory
// (formats.md, "Versions"). How to add one stands in formats.md, "A new version
// of a format".

// The format versions, each with what it changed. Code that reads more than one
// layout compares a header's FormatVersion with these names.
const (
	// VersionFirst is the first version.
	VersionFirst uint8 = 1
	// VersionTails keeps short tails of partitions in the log checkpoint (block
	// kind 5) instead of segments. Partitions without a record are in none. The
	// superblock says whether the node is a learner, and no longer which epoch
	// was installed. The log names its version and the size of segments.
	VersionTails uint8 = 2
	// VersionOperable has the layouts that formats.md lists under "Version 3".
	// Each record has a flag that tells it from an older one.
	VersionOperable uint8 = 3
	// VersionFourth has the layouts that formats.md lists under "Version 4".
	VersionFourth = op.VersionFourth
	// VersionFifth has the layouts that formats.md lists under "Version 5".
	VersionFifth = op.VersionFifth
	// VersionSixth has the layouts that formats.md lists under "Version 6".
	VersionSixth = op.VersionSixth
	// VersionSeventh has the layouts that formats.md lists under "Version 7".
	VersionSeventh = op.VersionSeventh
	// VersionEighth has the layouts that formats.md lists under "Version 8".
	VersionEighth = op.VersionEighth
	// VersionNinth has the layouts that formats.md lists under "Version 9".
	VersionNinth = op.VersionNinth
	// VersionTenth has the layouts that formats.md lists under "Version 10".
	VersionTenth = op.VersionTenth
	// VersionEleventh has the layouts that formats.md lists under "Version 11".
	VersionEleventh = op.VersionEleventh

	// versionLast is the latest version of this list.
	versionLast = VersionEleventh
)

const (
	// Oldest is the lowest version that this binary reads.
	Oldest = VersionFirst
	// Newest is the highest version that this binary reads, and the one that it
	// writes unless it is pinned. It is versionLast, except in a build for
	// tests (next.go).
	Newest = versionLast + testNext
	// NewestSegment is the version of new segments and indexes: the latest one
	// that changed the layout of every record. A version that leaves records as
	// they are begins no new segments.
	NewestSegment = max(VersionOperable, Newest*testNext)
	// OldestInCluster is the lowest version that this binary can write into a
	// log, for nodes with an older one. It is that of the segments before
	// NewestSegment. Clusters began with VersionTails.
	OldestInCluster = VersionTails + testNext
	// OldestPinned is the lowest version in which this binary can write a whole
	// directory, and so the lowest value of the key format_version.
	OldestPinned = VersionOperable
)

// IsOlder reports whether ops and records of a log at a version have the
// layouts from before NewestSegment.
func IsOlder(version uint8) bool { return version < NewestSegment }

// NeedsVersion returns the text that refuses a feature while the log is below
// the version that brought it. feature is a noun in the singular.
func NeedsVersion(feature string, version uint8) string {
	return feature + " needs format version " + strconv.Itoa(int(version)) +
		": upgrade and start all nodes, and remove the key format_version where it is lower"
}

// VersionError refuses a file that a newer binary wrote. A decoder leaves Path
// empty; its caller sets it.
type VersionError struct {
	Path    string
	Magic   string
	Version uint8 // of the file
	Known   uint8 // the highest that this binary reads
}

func (e *VersionError) Error() string {
	return "SEGMENT_VERSION_TOO_NEW: " + e.Path + " has format version " + strconv.Itoa(int(e.Version)) + " of " + e.Magic +
		", this binary reads up to " + strconv.Itoa(int(e.Known)) + ": start a newer one"
}

// checkVersion returns a *VersionError for a version above Newest, and damaged
// for one that no binary wrote.
func checkVersion(version uint8, magic string, damaged error) error {
	switch {
	case version > Newest:
		return &VersionError{Magic: magic, Version: version, Known: Newest}
	case version < Oldest:
		return damaged
	}
	return nil
}
