package catchup

import (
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

// mending is the repair that a Mender works on. It takes each record from this
// node's store, and from a Donor if it cannot be read there. The last resort
// is salvage.
type mending struct {
	segment.Repair
	next op.Sequence
	buf  []byte // what is not written yet

	given    []byte // the records from next on, from a Donor or salvaged
	donors   []int  // the first is asked, and then the others
	giveUpAt clock.Instant

	// Of the present segment:
	header  format.SegmentHeader
	sized   bool
	written int64
	index   []byte // nil before its first record
	indexed uint32
}

// segment returns the segment of the repair's partition that begins with first.
func (g *mending) segment(first op.Sequence) file {
	return file{fileSegment, g.Topic, g.Partition, uint64(first), g.Generation}
}

// advance continues the repair.
func (m *Mender) advance() {
	g := &m.mending
	if !g.segment(g.First).isIn(m.store) {
		m.leave() // the topic is deleted, and another one may have its id
		return
	}
	if len(g.donors) > 0 {
		if m.Host.Now() >= g.giveUpAt {
			m.ask(g.donors[1:])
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
		rec, ok := m.record()
		if !ok {
			return
		}
		if g.index != nil && g.BeginsSegment(&rec, &g.header, g.written+int64(len(g.buf)), g.sized) {
			m.write(true)
			return
		}
		m.add(&rec)
	}
	if g.Shared {
		m.mendShared()
	} else {
		m.write(true)
	}
}

// record returns the next record, or sees that it comes.
func (m *Mender) record() (rec format.Record, ok bool) {
	g := &m.mending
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

// ask asks the first of donors for the next records.
func (m *Mender) ask(donors []int) {
	g := &m.mending
	if len(donors) == 0 {
		m.salvage(m.chunk)
		return
	}
	m.asked++
	g.donors, g.giveUpAt = donors, m.Host.Now().Add(answerMax)
	m.send(donors[0], Message{kind: kindWant, file: g.segment(g.next), stream: m.asked, offset: int64(g.Last), size: int64(m.chunk)})
}

// OnPeer is called when a node is connected, or no longer.
func (m *Mender) OnPeer(place int) {
	if g := &m.mending; len(g.donors) > 0 && g.donors[0] == place {
		m.ask(g.donors[1:])
	}
}

// add takes the record that record has returned.
func (m *Mender) add(rec *format.Record) {
	g := &m.mending
	if !g.Shared && g.index == nil {
		id, _, _ := m.store.Known()
		g.header, g.sized = rec.SegmentHeader(id.ClusterID, g.Topic, g.Partition), rec.SegmentMax > 0
		g.header.Generation = g.Generation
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

// write writes what there is of the present segment. A whole one gets its index
// and its name.
func (m *Mender) write(whole bool) {
	g := &m.mending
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
		if g.written, g.buf, g.index, g.indexed = 0, nil, nil, 0; g.next > g.Last {
			m.mending, m.reload = mending{}, true
		}
	}, append(steps, closeFile(), create(indexTemp), write(0, g.index), syncFile(), closeFile(),
		rename(format.Incoming(segmentTemp), format.Incoming(f.segmentPath(format.SegmentSuffix))),
		rename(format.Incoming(indexTemp), format.Incoming(f.segmentPath(format.IndexSuffix))))...)
}

// mendShared gives the records of shared tails to the store.
func (m *Mender) mendShared() {
	g, now := &m.mending, m.Host.Now()
	switch status := m.store.MendShared(&g.Repair, g.buf); {
	case status == segment.Hit:
		m.Coverage.Reach("repair.shared_tails")
		m.mending, m.again = mending{}, true
	case status == segment.Pending && now < g.giveUpAt:
		g.giveUpAt = min(g.giveUpAt, now.Add(answerMax))
	default:
		m.skip("the partition is busy")
	}
}
