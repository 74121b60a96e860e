package catchup

import (
	"cmp"
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/store/segment"
)

// answerMax is how long a repair waits for a Donor, or for its partition.
const answerMax = 10 * clock.Second

// Names in incoming of a segment and its index, until both are whole.
const (
	segmentTemp = "segment.tmp"
	indexTemp   = "index.tmp"
)

// repair is the repair that a Mender works on. It takes each record from this
// node's store, and from a Donor if it cannot be read there. The last resort
// is salvage.
type repair struct {
	segment.Repair
	next op.Sequence
	buf  []byte // what is not written yet

	given    []byte // the records from next on, from a Donor or salvaged
	sources  []int  // the first is asked, and then the others
	giveUpAt clock.Instant

	// Of the present segment:
	header  format.SegmentHeader
	sparse  format.SparseSegment
	sized   bool
	written int64
	index   []byte // nil before its first record
	indexed uint32
	old     oldLayout
}

// size returns how many bytes the new file of the present segment has so far.
func (g *repair) size() int64 {
	return max(g.written+int64(len(g.buf)), format.SegmentHeaderSize)
}

// segment returns the segment of the repair's partition that begins with first.
func (g *repair) segment(first op.Sequence) file {
	return file{fileSegment, g.Topic, g.Partition, uint64(first), g.Generation}
}

// advance continues the repair.
func (m *Mender) advance() {
	g := &m.repair
	if !g.segment(g.First).isIn(m.store) {
		m.leave() // the topic is deleted, and another one may have its id
		return
	}
	if len(g.sources) > 0 {
		if m.Host.Now() >= g.giveUpAt {
			m.ask(g.sources[1:])
		}
		return
	}
	for g.next <= g.Last {
		if !g.Shared && len(g.buf) >= m.chunk {
			m.write(false)
			return
		}
		if gap, ok := m.store.Gaps(g.Topic, g.Partition).Find(g.next); ok && g.Shared {
			g.next, g.given = gap.Last+1, nil // no node may have these
			continue
		}
		// The sizes of its records do not tell where a sparse segment ends.
		sparse := g.Sparse.Find(g.next)
		if g.index != nil && sparse.First != g.sparse.First {
			m.write(true)
			return
		}
		g.sparse = sparse
		if hole, ok := sparse.Holes.Find(g.next); ok {
			g.old.holes = append(g.old.holes, passedHole{hole, g.size()})
			g.next, g.given = hole.Last+1, nil
			continue
		}
		rec, ok := m.record()
		if !ok {
			return
		}
		if g.index != nil && sparse.Holes == "" && g.BeginsSegment(&rec, &g.header, g.size(), g.sized) {
			m.write(true)
			return
		}
		m.add(&rec)
	}
	if g.Shared {
		m.repairShared()
	} else {
		m.write(true)
	}
}

// record returns the next record. If it is not at hand, it starts to get it.
func (m *Mender) record() (rec format.Record, ok bool) {
	g := &m.repair
	if len(g.given) > 0 {
		rec, _ = format.ViewRecord(g.given)
		return rec, true
	}
	rec, status := m.store.Read(g.Topic, g.Partition, g.next)
	switch status {
	case segment.Damaged:
		m.ask(m.node.Donors())
	case segment.Missing:
		m.leave() // the topic is deleted, or retention has taken the segment
	case segment.Hit, segment.Pending:
	}
	return rec, status == segment.Hit
}

// ask asks the first of sources for the next records.
func (m *Mender) ask(sources []int) {
	g := &m.repair
	if len(sources) == 0 {
		m.salvage(m.chunk)
		return
	}
	m.asked++
	g.sources, g.giveUpAt = sources, m.Host.Now().Add(answerMax)
	m.send(sources[0], Message{kind: kindWant, file: g.segment(g.next), stream: m.asked, offset: int64(g.Last), size: int64(m.chunk)})
}

// OnPeer is called when a node is connected, or no longer.
func (m *Mender) OnPeer(index int) {
	// That node may have the record, and the cluster may wait for this repair.
	// After a reload all links are new, which must not shorten the pause.
	if m.lacking && !m.reload && slices.Contains(m.node.Donors(), index) {
		m.pause, m.nextAt = 0, min(m.nextAt, m.Host.Now().Add(repairPauseMin))
	}
	if g := &m.repair; len(g.sources) > 0 && g.sources[0] == index {
		m.ask(g.sources[1:])
	}
}

// add takes the record that record has returned.
func (m *Mender) add(rec *format.Record) {
	g := &m.repair
	if !g.Shared && g.index == nil {
		id, _, _ := m.store.Known()
		g.header, g.sized = rec.SegmentHeader(id.ClusterID, g.Topic, g.Partition), rec.SegmentMax > 0
		g.header.Generation = g.Generation
		g.header.Base, g.header.Lacks = cmp.Or(g.sparse.First, rec.Sequence), uint32(g.sparse.Lacks())
		g.buf, g.index = make([]byte, format.SegmentHeaderSize), make([]byte, format.SegmentHeaderSize)
		g.header.PutSegment(g.buf)
		g.header.PutIndex(g.index)
	}
	if at := uint32(g.written) + uint32(len(g.buf)); !g.Shared && format.IndexDue(g.indexed, at) {
		e := format.IndexEntry{Sequence: rec.Sequence, Timestamp: rec.Timestamp, Offset: at, Length: uint32(rec.Size())}
		g.index, g.indexed = e.Append(g.index), at
	}
	g.buf, g.given = rec.Append(g.buf), g.given[min(len(g.given), rec.Size()):]
	g.next++
}

// write writes the buffered part of the present segment. If that completes it,
// the segment gets its index and its final name.
func (m *Mender) write(whole bool) {
	g := &m.repair
	var steps []disk.Request
	if g.written == 0 {
		steps = append(steps, mkdir(format.Incoming(g.segment(g.First).dir())),
			remove(format.Incoming(segmentTemp)), remove(format.Incoming(indexTemp)), create(segmentTemp))
	}
	end := g.written + int64(len(g.buf))
	if len(g.buf) > 0 {
		steps = append(steps, write(g.written, g.buf))
	}
	if whole || end/syncBytes > g.written/syncBytes {
		steps = append(steps, syncFile())
	}
	if !whole {
		m.do(func() { g.written, g.buf = end, g.buf[:0] }, steps...)
		return
	}
	f := g.segment(g.header.Base)
	m.do(func() {
		g.written, g.buf = 0, nil
		g.index, g.indexed = nil, 0
		g.old = oldLayout{}
		if g.next > g.Last {
			m.repair, m.reload = repair{}, true
		}
	}, append(steps, closeFile(), create(indexTemp), write(0, g.index), syncFile(), closeFile(),
		rename(format.Incoming(segmentTemp), format.Incoming(f.segmentPath(format.SegmentSuffix))),
		rename(format.Incoming(indexTemp), format.Incoming(f.segmentPath(format.IndexSuffix))))...)
}

// repairShared gives the records of shared tails to the store.
func (m *Mender) repairShared() {
	g, now := &m.repair, m.Host.Now()
	switch status := m.store.MendShared(&g.Repair, g.buf); {
	case status == segment.Hit:
		m.Coverage.Reach("repair.shared_tails")
		m.repair, m.again = repair{}, true
	case status == segment.Pending && now < g.giveUpAt:
		g.giveUpAt = min(g.giveUpAt, now.Add(answerMax))
	default:
		m.skip("the partition is busy")
	}
}
