package verify

import (
	"cmp"
	"errors"
	"slices"

	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
)

// Options describe how the directory was written. The zero value matches a real
// broker.
type Options struct {
	// JournalFileBytes is the size of journal files in bytes. Default
	// format.JournalFileBytes.
	JournalFileBytes int64
	// Loader gets the state that a start would load, and what it refuses is
	// Damage. Without one, only the checksums of that state are checked.
	Loader Loader
}

// Loader is a new state machine: see package machine for its methods.
type Loader interface {
	LoadMetadata(snapshot []byte) error
	ApplyMetadata(*op.Header, *op.Op)
	LoadLogPiece([]byte) error
	LoadCursorPiece([]byte) error
	FinishLoad() error
}

// verifier is one check under way.
type verifier struct {
	fs      FS
	options Options
	report  Report
	// counted are the files in the report's sums. Some are opened twice.
	counted map[string]bool
	// super is the superblock, nil if no slot is whole.
	super *format.Superblock
	// clusterID is the superblock's, or that of the first file with one. That
	// file is clusterFrom.
	clusterID   [16]byte
	clusterFrom string
	// durableTo is the highest entry that was synced for certain.
	durableTo op.Number
	// keptIn is the earlier checkpoint whose log's file is needed, 0 for none.
	keptIn op.Number
	// positions are where partitions end, by the log checkpoint, in order.
	positions []format.Position
	// shared are the shared tails, by the log checkpoint.
	shared []sharedTail
}

// Verify checks the whole data directory. Errors of reading are findings.
func Verify(fs FS, o Options) *Report {
	if o.JournalFileBytes == 0 {
		o.JournalFileBytes = format.JournalFileBytes
	}
	v := &verifier{fs: fs, options: o}
	v.checkIncoming()
	if v.checkSuperblock() {
		if v.super.Dropped {
			v.addNote(superblockPath, 0, 0, "the node has dropped its data to make room: no other file counts, and the next start in the cluster takes a copy")
			return &v.report
		}
		v.checkJournal()
		v.checkMetadata()
	}
	v.checkCheckpoints()
	v.checkTopics()
	v.checkShared()
	return &v.report
}

// Recognize reports whether fs looks like a data directory: whether it has a
// name at its top that a broker makes.
func Recognize(fs FS) (bool, error) {
	entries, err := fs.List("")
	for _, e := range entries {
		switch e.Name {
		case superblockPath, superblockPath + ".tmp", lockFile:
			return true, nil
		case journalDir, format.MetadataDir, format.TopicsDir, format.CheckpointsDir:
			if e.Dir {
				return true, nil
			}
		}
	}
	return false, err
}

// Segments checks only the segments of all partitions, against these positions,
// which are in order.
func Segments(fs FS, clusterID [16]byte, positions []format.Position) *Report {
	v := &verifier{fs: fs, clusterID: clusterID, clusterFrom: superblockPath, positions: positions}
	v.checkTopics()
	return &v.report
}

// loads reports whether the Loader gets the next part of the state. After any
// damage it may lack an earlier part, and would blame a file that is whole.
func (v *verifier) loads() bool {
	return v.options.Loader != nil && v.super != nil && !v.report.Damaged()
}

// checkLoaded adds Damage if the Loader has refused a part of the state.
func (v *verifier) checkLoaded(path string, offset int64, err error) {
	if err != nil {
		v.addDamage(path, offset, 0, "does not load, though its checksums are correct: "+err.Error())
	}
}

func (v *verifier) addDamage(path string, offset int64, sequence uint64, what string) {
	v.addFinding(Damage, path, offset, sequence, what)
}

func (v *verifier) addNote(path string, offset int64, sequence uint64, what string) {
	v.addFinding(Note, path, offset, sequence, what)
}

func (v *verifier) addFinding(level Level, path string, offset int64, sequence uint64, what string) {
	v.report.Findings = append(v.report.Findings, Finding{Level: level, Path: path, Offset: offset, Sequence: sequence, What: what})
}

// addError adds a decoder's error. A version that is too new is Damage at any
// level.
func (v *verifier) addError(level Level, path string, offset int64, sequence uint64, err error) {
	f := Finding{Level: level, Path: path, Offset: offset, Sequence: sequence, What: err.Error()}
	var newer *format.VersionError
	if errors.As(err, &newer) {
		newer.Path = path
		f.Level, f.What, f.TooNew = Damage, newer.Error(), newer.Version
		v.report.addVersion(newer.Magic, newer.Version)
	}
	v.report.Findings = append(v.report.Findings, f)
}

// list returns the names in a directory, in order. If that fails it adds
// Damage.
func (v *verifier) list(dir string) []DirEntry {
	entries, err := v.fs.List(dir)
	if err != nil {
		v.addDamage(dir, 0, 0, "cannot be listed: "+err.Error())
	}
	entries = slices.Clone(entries)
	slices.SortFunc(entries, func(a, b DirEntry) int { return cmp.Compare(a.Name, b.Name) })
	return entries
}

// hasDir reports whether the data directory has a directory of this name.
func (v *verifier) hasDir(name string) bool {
	return slices.ContainsFunc(v.list(""), func(e DirEntry) bool { return e.Dir && e.Name == name })
}

// open opens a file. If that fails it adds Damage and returns nil.
func (v *verifier) open(path string) *input {
	f, err := v.fs.Open(path)
	if err != nil {
		v.addDamage(path, 0, 0, "cannot be opened: "+err.Error())
		return nil
	}
	if v.counted == nil {
		v.counted = map[string]bool{}
	}
	if !v.counted[path] {
		v.counted[path] = true
		v.report.Files++
		v.report.Bytes += f.Size()
	}
	return &input{f: f}
}

// close closes a file. If a read of it failed, it adds Damage.
func (v *verifier) close(in *input, path string) {
	if in.err != nil {
		v.addDamage(path, in.off, 0, "cannot be read: "+in.err.Error())
	}
	if err := in.f.Close(); err != nil {
		v.addNote(path, 0, 0, "cannot be closed: "+err.Error())
	}
}

// checkCluster reports whether the file at path belongs to the same cluster as
// the others. If not, it adds a finding of that level.
func (v *verifier) checkCluster(level Level, path string, id [16]byte) bool {
	if v.clusterFrom == "" {
		v.clusterID, v.clusterFrom = id, path
	}
	if id != v.clusterID {
		v.addFinding(level, path, 0, 0, "belongs to another cluster than "+v.clusterFrom)
		return false
	}
	return true
}
