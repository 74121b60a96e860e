package repair

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"

	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/internal/host"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire/api"
)

// Damage is what is known of a damaged partition, see node.Damage.
type Damage struct {
	Topic     op.TopicID
	Partition op.PartitionID
	ID        string // diagnostic id; AddDamage sets it

	// These fields describe the first damage that was found in the partition.
	Path     string
	Offset   int64
	Sequence uint64
	What     string
}

// findDamage returns the index of a partition in m.damaged, or the index at
// which to insert it, and whether it is present.
func (m *Manager) findDamage(t op.TopicID, p op.PartitionID) (int, bool) {
	return slices.BinarySearchFunc(m.damaged, Damage{Topic: t, Partition: p}, func(a, b Damage) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
}

// HasDamage reports whether any partition is damaged.
func (m *Manager) HasDamage() bool { return len(m.damaged) > 0 }

// Damaged reports whether a partition is damaged.
func (m *Manager) Damaged(t op.TopicID, p op.PartitionID) bool {
	if !m.HasDamage() { // fast path, because every publish calls this
		return false
	}
	_, found := m.findDamage(t, p)
	return found
}

// Damages returns the damaged partitions, sorted by topic and partition. The
// slice is borrowed.
func (m *Manager) Damages() []Damage { return m.damaged }

// DamagesOf returns the damaged partitions of a topic. The slice is borrowed.
func (m *Manager) DamagesOf(t op.TopicID) []Damage {
	low, _ := m.findDamage(t, 0)
	high, _ := m.findDamage(t+1, 0)
	return m.damaged[low:high]
}

// AddDamage records that a partition is damaged, and logs the location. If the
// partition is already known to be damaged, its record keeps the first location
// and diagnostic id.
func (m *Manager) AddDamage(d Damage) {
	i, known := m.findDamage(d.Topic, d.Partition)
	if known {
		first := &m.damaged[i]
		if first.Path == d.Path && first.Offset == d.Offset {
			return // logged before
		}
		d.ID = first.ID
	} else {
		// The id is unique over restarts too: no two starts share a
		// millisecond.
		m.damageIDs++
		d.ID = strconv.FormatUint(uint64(m.node.StartedAt()), 36) + "-" + strconv.FormatUint(m.damageIDs, 10)
		m.damaged = slices.Insert(m.damaged, i, d)
	}
	m.node.LogDamage("%s offset %d sequence %d: %s; partition %d of topic %s accepts no publishes; diagnostic id %s",
		d.Path, d.Offset, d.Sequence, d.What, d.Partition, m.topicName(d.Topic), d.ID)
}

// OnRepaired drops the damage of a partition, if it had any.
func (m *Manager) OnRepaired(t op.TopicID, p op.PartitionID) {
	if i, ok := m.findDamage(t, p); ok {
		m.node.Logf(host.Warn, "the damage with the diagnostic id %s is repaired, or its records are removed; check the disk", m.damaged[i].ID)
		m.damaged = slices.Delete(m.damaged, i, i+1)
	}
}

// ForgetTopic drops the damage of a topic that was deleted.
func (m *Manager) ForgetTopic(t op.TopicID) {
	m.damaged = slices.DeleteFunc(m.damaged, func(d Damage) bool { return d.Topic == t })
}

// Describe converts list to the form that query responses use, with topic names
// instead of ids.
func (m *Manager) Describe(list []Damage) []api.Damage {
	var infos []api.Damage
	for _, d := range list {
		infos = append(infos, api.Damage{
			Topic: m.topicName(d.Topic), Partition: uint16(d.Partition), DiagnosticID: d.ID,
			Path: d.Path, Offset: d.Offset, Sequence: api.Uint64(d.Sequence), What: d.What,
		})
	}
	return infos
}

// topicName returns a topic's name, or its id while the metadata is not loaded.
func (m *Manager) topicName(t op.TopicID) string {
	if v, ok := m.node.View().Topic(t); ok {
		return v.Name
	}
	return strconv.Itoa(int(t))
}

// Unreadable returns the message of the INTERNAL error for a request that fails
// on a damaged partition. seq is the record that cannot be read, or 0 if a
// record cannot be written. The message contains a diagnostic id, so the damage
// is recorded and logged first if that has not happened yet.
func (m *Manager) Unreadable(t op.TopicID, p op.PartitionID, seq op.Sequence) string {
	if !m.Damaged(t, p) {
		// The store may already know of the damage, although its event arrives
		// only later in this turn.
		for _, d := range m.node.Store().DamageOf(t, p) {
			m.AddDamage(Damage{Topic: t, Partition: p, Path: d.Path, Offset: d.Offset, Sequence: uint64(d.Sequence), What: d.What})
		}
	}
	if !m.Damaged(t, p) {
		dir := format.PartitionDirOf(t, m.node.Store().Generation(t), p)
		m.AddDamage(Damage{Topic: t, Partition: p, Path: dir, Sequence: uint64(seq), What: "the record is missing"})
	}

	what := "accepts no new messages"
	if seq > 0 {
		what = fmt.Sprintf("cannot be read at sequence %d", seq)
	}
	remedy := "try again, it is repaired if another node has the records"
	if m.alone() {
		remedy = "stop the broker and run mortarmq verify"
	}
	i, _ := m.findDamage(t, p)
	return fmt.Sprintf("partition %d of %s is damaged and %s: %s; diagnostic id %s", p, m.topicName(t), what, remedy, m.damaged[i].ID)
}
