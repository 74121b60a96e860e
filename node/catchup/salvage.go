package catchup

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/node/format"
)

// salvage reads so many bytes of the damaged segment, for records that no Donor
// has given. The store cannot sendToSource where a record begins after a
// damaged one. A repair can: the new file has the layout of the old one.
func (m *Mender) salvage(bytes int) {
	g := &m.repair
	g.sources, g.giveUpAt = nil, clock.Never
	if g.Shared {
		m.notFound()
		return
	}
	f, at := g.segment(cmp.Or(g.sparse.First, g.next)), int64(format.SegmentHeaderSize)
	if g.index != nil {
		f.first, at = uint64(g.header.Base), g.written+int64(len(g.buf))
	}
	header, b := make([]byte, format.SegmentHeaderSize), make([]byte, bytes)
	m.old.do(func() {
		b = b[:m.old.last.N]
		if m.isForeign(header, f) {
			b = nil
		}
		m.old.do(func() { m.takeSalvaged(b, bytes) }, closeFile())
	}, open(f.segmentPath(format.SegmentSuffix), disk.FlagReadOnly), read(0, header), read(at, b))
}

// isForeign reports whether a header says that its file is not the segment f,
// or is of a newer binary. A header that has rotted says nothing.
func (m *Mender) isForeign(header []byte, f file) bool {
	h, err := format.DecodeSegmentHeader(header)
	if err != nil {
		return errors.As(err, new(*format.VersionError))
	}
	id, _, _ := m.store.Known()
	return h.ClusterID != id.ClusterID || !f.hasHeader(&h)
}

// takeSalvaged takes the whole records at the front of b, which a read of so
// many bytes has returned.
func (m *Mender) takeSalvaged(b []byte, bytes int) {
	g, end := &m.repair, 0
	for next := g.next; next <= g.Last; next++ {
		rec, n, err := format.DecodeRecord(b[end:])
		if end == 0 && n > bytes {
			m.salvage(n)
			return
		}
		if err != nil || rec.Sequence != next {
			break
		}
		end += n
	}
	if end == 0 {
		m.notFound()
		return
	}
	m.Coverage.Reach("repair.records_salvaged")
	g.given = b[:end]
}

// notFound gives the repair up: no node has its next record.
func (m *Mender) notFound() {
	g := &m.repair
	m.hopeless.now = m.hopeless.now || m.store.CannotMend(g.Topic, g.Partition, g.next)
	m.skip(fmt.Sprintf("no other node has given record %d", g.next))
}
