package wire

import (
	"errors"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Limits of the names of jobs. Apply depends on them, so only a new format
// version can change them.
const (
	// MaxJobNameLen bounds a name, in bytes.
	MaxJobNameLen = 255
	// MaxNamedJobs bounds the jobs that have a name, in all queues together.
	MaxNamedJobs = 4_000_000
	// MaxJobNamesBytes bounds the lengths of their names together.
	MaxJobNamesBytes = 128 << 20
)

// Only a broker with FeatureNames knows these flags of PUB.
const (
	// FlagPubName means that the job's name is the last field.
	FlagPubName uint16 = 1 << 8
	// FlagPubReplace cancels the unstarted job that has the name, which would
	// otherwise be the answer. It needs FlagPubName.
	FlagPubReplace uint16 = 1 << 9
)

// ErrJobName is the error of CheckJobName.
var ErrJobName = errors.New("a job's name is 1 to 255 bytes of UTF-8 without control characters")

var (
	errPubName    = malformed("PUB name must be 1 to 255 bytes of UTF-8 without control characters, within the payload")
	errPubReplace = malformed("PUB has REPLACE without NAME")
)

// CheckJobName returns ErrJobName unless a publisher may give a job this name.
func CheckJobName(name string) error {
	if name == "" || len(name) > MaxJobNameLen || !utf8.ValidString(name) || strings.ContainsFunc(name, unicode.IsControl) {
		return ErrJobName
	}
	return nil
}

// scheduleMark begins the name of a schedule's jobs. It is a control character,
// so no publisher can take such a name.
const scheduleMark = "\x01"

// ScheduleJobName returns the name that the jobs of a schedule share.
func ScheduleJobName(schedule string) string { return scheduleMark + schedule }

// IsScheduleJobName reports whether a name is one of ScheduleJobName.
func IsScheduleJobName(name string) bool { return strings.HasPrefix(name, scheduleMark) }

// decodeName reads the name of a PUB that has one of the flags above.
func (m *Pub) decodeName(rest []byte) ([]byte, error) {
	if m.Flags&FlagPubName == 0 {
		return nil, errPubReplace
	}
	if len(rest) == 0 || int(rest[0]) >= len(rest) {
		return nil, errPubName
	}
	end := 1 + int(rest[0])
	m.Name = rest[1:end:end]
	if CheckJobName(string(m.Name)) != nil {
		return nil, errPubName
	}
	return rest[end:], nil
}
