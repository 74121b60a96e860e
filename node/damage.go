package node

import (
	"slices"
	"strconv"
	"strings"

	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/store"
	"github.com/mortarmq/mortarmq/wire"
)

// partitionRef is a partition of a topic or twin.
type partitionRef struct {
	topic     op.TopicID
	partition op.PartitionID
}

func (r partitionRef) compare(other partitionRef) int {
	return int(r.topic)<<16 + int(r.partition) - int(other.topic)<<16 - int(other.partition)
}

// Damage is what is known of a damaged partition. Such a partition takes no new
// records, and what can be read of it is still served. ID is the diagnostic id:
// it stands in the log line that names the place, and in every INTERNAL that
// the damage causes.
type Damage struct {
	partitionRef
	ID string
	// Path, Offset and Sequence are the first place that was found.
	Path     string
	Offset   int64
	Sequence uint64
	What     string
}

// damages are the damaged partitions, in order.
type damages struct {
	list  []Damage
	count uint64 // of diagnostic ids since the start
}

// of returns the damage of a partition, nil for none.
func (d *damages) of(t op.TopicID, p op.PartitionID) *Damage {
	if len(d.list) == 0 { // the path of every publish
		return nil
	}
	if i, ok := d.find(partitionRef{t, p}); ok {
		return &d.list[i]
	}
	return nil
}

func (d *damages) find(ref partitionRef) (int, bool) {
	return slices.BinarySearchFunc(d.list, ref, func(x Damage, ref partitionRef) int { return x.compare(ref) })
}

// ofTopic returns the damage of a topic's partitions, borrowed.
func (d *damages) ofTopic(t op.TopicID) []Damage {
	low, _ := d.find(partitionRef{t, 0})
	high, _ := d.find(partitionRef{t + 1, 0})
	return d.list[low:high]
}

// forget drops the damage of a topic that was deleted.
func (d *damages) forget(t op.TopicID) {
	d.list = slices.DeleteFunc(d.list, func(x Damage) bool { return x.topic == t })
}

// mended drops the damage of a partition, if it had any.
func (d *damages) mended(n *Node, ref partitionRef) {
	if i, ok := d.find(ref); ok {
		n.logf(LevelWarn, "the damage with the diagnostic id %s is repaired, or its records are removed; check the disk", d.list[i].ID)
		d.list = slices.Delete(d.list, i, i+1)
	}
}

// addDamage records that a partition is damaged, and logs the place. A
// partition keeps its first place, and its diagnostic id.
func (n *Node) addDamage(place Damage) {
	i, known := n.damages.find(place.partitionRef)
	if known && n.damages.list[i].Path == place.Path && n.damages.list[i].Offset == place.Offset {
		return // logged before
	}
	if known {
		place.ID = n.damages.list[i].ID
	} else {
		// The id is unique over restarts too: no two starts share a
		// millisecond.
		n.damages.count++
		place.ID = strconv.FormatUint(uint64(n.startedAt.Wall), 36) + "-" + utoa(n.damages.count)
		n.damages.list = slices.Insert(n.damages.list, i, place)
	}
	n.logDamage("%s offset %d sequence %d: %s; partition %d of topic %s accepts no publishes; diagnostic id %s",
		place.Path, place.Offset, place.Sequence, place.What, place.partition, n.topicName(place.topic), place.ID)
}

// damageInfos returns damage as answers have it, with the names of topics.
func (n *Node) damageInfos(list []Damage) []inspect.DamageInfo {
	var infos []inspect.DamageInfo
	for _, d := range list {
		infos = append(infos, inspect.DamageInfo{
			Topic: n.topicName(d.topic), Partition: uint16(d.partition), DiagnosticID: d.ID,
			Path: d.Path, Offset: d.Offset, Sequence: d.Sequence, What: d.What,
		})
	}
	return infos
}

// topicName returns a topic's name, or its id while the metadata is not loaded.
func (n *Node) topicName(t op.TopicID) string {
	if v, ok := n.view.Topic(t); ok {
		return v.Name
	}
	return utoa(uint64(t))
}

// exitDamaged ends the node over damage to files that it cannot do without.
func (n *Node) exitDamaged(ev *store.Event) {
	where := ev.Path + " offset " + strconv.FormatInt(ev.Offset, 10) + " sequence " + utoa(ev.Sequence) + ": "
	n.logDamage("%s%s", where, ev.What)
	quarantine := wire.CodeMetadataQuarantined.String() + ": "
	what, quarantined := strings.CutPrefix(ev.What, quarantine)
	switch {
	case !quarantined && n.cluster.plane != nil && n.config.Store.Membership != store.MembershipGrow:
		// Other damage is replaced from a peer (rebuild.go).
		n.exit(true, "damage in "+where+what+"; nothing was changed; in a cluster restore no backup: while the other two nodes take publishes, move this directory away and start with an empty directory (runbook RB-1)")
	case !quarantined:
		n.exit(true, "damage in "+where+what+"; nothing was changed; restore it from a backup (mortarmq verify lists all damage)")
	case strings.Contains(what, format.QuarantineDir):
		n.exit(true, quarantine+where+what+", nothing else was changed; see mortarmq verify and runbook RB-2")
	default:
		n.exit(true, quarantine+where+what+"; nothing was changed; see mortarmq verify and runbook RB-2")
	}
	n.out.Exit.Damage = true
}

// logDamage logs a damaged place.
func (n *Node) logDamage(format string, args ...any) {
	n.logf(LevelError, "damage: "+format, args...)
	n.out.Logs[len(n.out.Logs)-1].Damage = true
}

// unreadable returns the message of an INTERNAL for a request that a damaged
// partition stops. Seq is the record that cannot be read, or 0 for a record
// that cannot be written. The message has a diagnostic id, so the damage is
// logged first if it was not yet.
func (n *Node) unreadable(t op.TopicID, p op.PartitionID, seq op.Sequence) string {
	if n.damages.of(t, p) == nil { // the store knows of it, and its event comes later in this turn
		ref := partitionRef{t, p}
		for _, d := range n.store.DamageOf(t, p) {
			n.addDamage(Damage{partitionRef: ref, Path: d.Path, Offset: d.Offset, Sequence: uint64(d.Sequence), What: d.What})
		}
		if n.damages.of(t, p) == nil {
			n.addDamage(Damage{partitionRef: ref, Path: format.PartitionDir(t, p), Sequence: uint64(seq), What: "the record is missing"})
		}
	}
	d := n.damages.of(t, p)
	what := "accepts no new messages"
	if seq > 0 {
		what = "cannot be read at sequence " + utoa(uint64(seq))
	}
	remedy := "stop the broker and run mortarmq verify"
	if n.cluster.plane != nil {
		remedy = "try again, it is repaired if another node has the records"
	}
	return "partition " + utoa(uint64(p)) + " of " + n.topicName(t) + " is damaged and " + what +
		": " + remedy + "; diagnostic id " + d.ID
}

func utoa(v uint64) string { return strconv.FormatUint(v, 10) }
