package catchup

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"math"

	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
)

// ErrNeedsJournal is the error of Walk for a checkpoint that is not whole
// without the journal after it. The next checkpoint may be.
var ErrNeedsJournal = errors.New("a topic was deleted while the checkpoint was written")

// Walk calls visit for each file that a checkpoint needs, in the order of a
// Fetcher. It is for a caller that may block. visit feeds the file until it is
// done: each file tells which ones come next.
func Walk(sb *format.Superblock, metadataFirst uint64, visit func(*File) error) error {
	ends := positions{at: map[file]int{}}
	var f File
	chain := func(first file, end format.Position) error {
		for next := first; ; next.first = f.scan.following() {
			f.scan = scan{file: next, sb: sb, positions: &ends, end: end, rest: f.scan.rest[:0]}
			if err := visit(&f); err != nil || f.scan.endsSeries() {
				return err
			}
		}
	}
	for _, first := range firstFiles(sb, file{kind: fileMetadata, first: metadataFirst}) {
		if err := chain(first, format.Position{}); err != nil {
			return err
		}
	}
	for _, end := range ends.list {
		if end.Gone() {
			return ErrNeedsJournal
		}
	}
	for _, end := range ends.list {
		if end.Base == 0 {
			continue // retention has left it no segment
		}
		if err := chain(segmentAt(&end, uint64(end.Removed)+1), end); err != nil {
			return err
		}
	}
	return nil
}

// File checks one file of a Walk as its bytes come.
type File struct{ scan scan }

// SizeUnknown is the size of a file of which only a beginning is at hand.
const SizeUnknown = math.MaxInt64

// Path returns the file's place in a data directory.
func (f *File) Path() string { return f.scan.file.path(f.scan.sb) }

// AppendOnly reports whether the file begins with the same bytes on every node
// and at every time (own.go), unless it is Sparse.
func (f *File) AppendOnly() bool {
	return f.scan.file.kind == fileSegment && f.scan.file.topic != format.SharedTopic
}

// Sparse reports whether the file is a segment that compaction may have written
// anew. Then it need not begin as it did at another time.
func (f *File) Sparse() bool { return f.scan.end.MayLack(op.Sequence(f.scan.file.first)).Holes != "" }

// Feed takes the next bytes of a file of size bytes. It reports whether the
// checkpoint needs no more of them. After an error only Reset helps.
func (f *File) Feed(b []byte, size int64) (done bool, err error) { return f.scan.feed(b, size) }

// Checked returns how many bytes are checked. A file that is done ends there.
func (f *File) Checked() int64 { return f.scan.offset }

// DropUnchecked makes Feed go on at Checked.
func (f *File) DropUnchecked() { f.scan.rest = f.scan.rest[:0] }

// Reset forgets all that was fed to a segment.
func (f *File) Reset() {
	s := &f.scan
	*s = scan{file: s.file, sb: s.sb, end: s.end, rest: s.rest[:0]}
}

// LastRecord returns the header of the last record that was checked, and its
// offset. That is 0 if there is none.
func (f *File) LastRecord() ([]byte, int64) { return f.scan.lastRecord[:], f.scan.lastRecordAt }

// Mark names the last record of a segment that was checked in an earlier walk.
// Backups store it as JSON.
type Mark struct {
	Offset   int64       `json:"offset"` // 0 if there was no record
	Sequence op.Sequence `json:"sequence"`
	Header   []byte      `json:"header"`
	// Holes is a hash of the records that the segment was allowed to lack.
	Holes []byte `json:"holes,omitempty"`
}

// Mark returns how far the segment is checked.
func (f *File) Mark() Mark {
	s := &f.scan
	m := Mark{Offset: s.lastRecordAt, Sequence: op.Sequence(s.next - 1), Header: bytes.Clone(s.lastRecord[:])}
	if f.Sparse() {
		sum := sha256.Sum256([]byte(s.sparse.Holes))
		m.Holes = sum[:]
	}
	return m
}

// SkipTo takes the header of a segment, and makes Feed go on with the record
// that m names. Index is then incomplete. If m does not fit this checkpoint,
// SkipTo does nothing and returns false.
func (f *File) SkipTo(m Mark, header []byte) bool {
	_, err := f.Feed(header, SizeUnknown)
	if err != nil || f.Checked() != format.SegmentHeaderSize || m.Sequence > f.scan.end.Last || !bytes.Equal(m.Holes, f.Mark().Holes) {
		f.Reset()
		return false
	}
	f.scan.offset = m.Offset
	f.scan.next = uint64(m.Sequence)
	return true
}

// Index returns the index of a segment that is done. data is nil for any other
// kind of file.
func (f *File) Index() (path string, data []byte) {
	return f.scan.file.segmentPath(format.IndexSuffix), f.scan.index
}

// IsMisfit reports whether an error of Feed is about bytes that are whole, but
// do not belong to the checkpoint.
func IsMisfit(err error) bool { return errors.Is(err, errMisfit) }
