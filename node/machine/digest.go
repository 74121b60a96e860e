package machine

import (
	"crypto/sha256"

	"github.com/mortarmq/mortarmq/node/op"
)

// Digest returns a digest of the whole state. It is equal on nodes that applied
// the same ops, however they reached their state (M11). It costs as much as a
// checkpoint.
func (m *Machine) Digest() (d [16]byte) {
	h := sha256.New()
	b := m.EncodeMetadata(m.appendHeader(nil))
	flush := func(limit int) {
		if len(b) >= limit {
			h.Write(b)
			b = b[:0]
		}
	}
	for i := range 2 * len(m.topics.pairs) {
		id := op.TopicID(i + 1)
		t, dlq := m.topics.find(id)
		if t == nil {
			continue
		}
		partitions := &t.partitions[dlq]
		for p := partitions.Next(0); p != noPartition; p = partitions.Next(p + 1) {
			if part := partitions.Find(p); part.last > 0 {
				b = m.topics.appendPartition(b, partitionKey{id, p}, part)
				b = m.delays.pending[partitionKey{id, p}].digest(b, m.delayTime())
				b = m.delays.pending[partitionKey{id, p}].digestTimes(b, m.delayTime())
				flush(1 << 16)
			}
		}
	}
	for w := m.dedup.oldest; w != 0; w = m.dedup.windows.At(w).newer {
		win := m.dedup.windows.At(w)
		if !m.topics.hasWindow(win) { // it is being freed
			continue
		}
		b = m.dedup.appendWindow(b, win)
		flush(1 << 16)
	}
	var tables tableWriter
	for _, g := range m.groups.byID {
		if g == nil {
			continue
		}
		for p := range op.PartitionID(g.partitions) {
			c := g.cursor(p)
			b = appendCursor(b, g.id, p, &c)
			for _, t := range g.tables() {
				if t.digest != nil {
					b = t.digest(g, p, b)
				} else {
					t.encode(g, p, &tables)
				}
			}
			if c.deferred != nil {
				b = c.deferred.digest(b, 0)
			}
			if l := g.shared.queueIndex(p); l != nil {
				b = l.keys.digest(b, 0)
			}
			for _, s := range tables.sets {
				for x := range s.pairs.From(0) {
					b = putU64(putU64(b, x.Key), x.Value)
					flush(1 << 16)
				}
			}
			b = tables.flush(b)
			flush(1 << 16)
			for n := c.head; n != 0; n = m.ledger.At(n).next {
				b = m.ledger.appendEntry(b, m.ledger.At(n))
				flush(1 << 16)
			}
		}
	}
	flush(0)
	m.ids.digest(m.logTime, func(ids []byte) { h.Write(ids) })
	m.timetables.digest(func(record []byte) { h.Write(record) })
	copy(d[:], h.Sum(nil))
	return d
}
