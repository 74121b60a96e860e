package segment

import (
	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
)

// gap is the sequences that a scan could not read: from where it stopped to
// before the record at which it continued.
type gap struct {
	from, to op.Sequence
	offset   int64
	what     string
}

// resync continues a scan after damage. The records there are whole, but they
// can only be found if it is known where one begins. The index says so, as far
// as it is right: the scan continues at the first entry after the damage whose
// record the segment has. Nothing else is trusted, least of all bytes that look
// like a record: clients choose what is in a value.
type resync struct {
	index     *file
	piece     []byte // of the index
	pieceAt   uint32 // the entry that piece begins with
	pieceLen  int    // bytes of piece
	pieceRead bool   // just now, and nothing was taken from it yet
	nextEntry uint32
	triedAt   int64 // offset of the last entry that the scan continued at
	gaps      []gap
}

// gapAt returns the gap that seq lies in, or nil.
func (y *resync) gapAt(seq op.Sequence) *gap {
	for i := range y.gaps {
		if g := &y.gaps[i]; seq >= g.from && seq <= g.to {
			return g
		}
	}
	return nil
}

// skipDamage looks for a way past damage at which the scan has stopped.
func (b *rebuild) skipDamage(s *Set, what string) {
	y, walk := &b.resync, &b.scan.walk
	if len(y.gaps) == 0 || walk.offset != y.triedAt {
		y.gaps = append(y.gaps, gap{from: walk.next, offset: walk.offset, what: what})
	}
	if b.waitForFile || !b.scan.begun || b.segment.entries == 0 {
		b.endAtGap(s)
		return
	}
	if y.index == nil {
		y.index = s.files.acquire(b, b.p, b.segment.base, true, false)
	}
	b.step = rebuildResync
}

// endAtGap ends the scan where the last gap begins.
func (b *rebuild) endAtGap(s *Set) {
	y := &b.resync
	g := y.gaps[len(y.gaps)-1]
	y.gaps = y.gaps[:len(y.gaps)-1]
	b.bad, b.scan.walk.next, b.scan.walk.offset = g.what, g.from, g.offset
	b.scanned(s)
}

// continueAtEntry continues the scan at the next entry after the gap.
func (b *rebuild) continueAtEntry(s *Set, err disk.Errno) {
	y := &b.resync
	if err == disk.ErrTooManyFiles {
		b.noDescriptor = true
		b.scanned(s)
		return
	}
	for g := &y.gaps[len(y.gaps)-1]; err == disk.OK && !b.p.dropped && y.nextEntry < b.segment.entries; y.nextEntry++ {
		at := int(y.nextEntry-y.pieceAt) * format.IndexEntrySize
		if at+format.IndexEntrySize > y.pieceLen {
			if y.pieceRead {
				break // the file is shorter than it was
			}
			b.readIndexPiece(s)
			return
		}
		y.pieceRead = false
		e, bad := format.DecodeIndexEntry(y.piece[at:])
		if bad == nil && e.Sequence > g.from && int64(e.Offset) > g.offset && int64(e.Offset) < b.scan.limit {
			y.nextEntry++
			y.triedAt, g.to = int64(e.Offset), e.Sequence-1
			b.scan.moveTo(int64(e.Offset), e.Sequence)
			b.step = rebuildRead
			return
		}
	}
	b.endAtGap(s)
}

// readIndexPiece reads the index from the next entry on.
func (b *rebuild) readIndexPiece(s *Set) {
	y := &b.resync
	if y.piece == nil {
		y.piece = make([]byte, indexPieceBytes)
	}
	y.pieceAt, y.pieceLen, y.pieceRead = y.nextEntry, 0, true
	n := int(min(b.segment.entries-y.nextEntry, indexPieceEntries)) * format.IndexEntrySize
	at := int64(format.SegmentHeaderSize) + int64(y.nextEntry)*format.IndexEntrySize
	s.workers.submit(b, disk.Request{Kind: disk.KindRead, Lane: disk.LaneRead, Handle: y.index.handle, Offset: at, Buf: y.piece[:n]})
}
