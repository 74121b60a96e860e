// Package jobid makes the ids of jobs (jobs.md, "Ids").
//
// A restore or a shrink loses the end of the log, and its sequences are used
// again. So the place of a record is not enough to name a job. The jobs that a
// partition gets in one leader epoch share a salt, which changes the lower half
// of the tag in their ids. Every start and every election begins an epoch, so
// two histories have different salts from where they part.
//
// A restore as a new cluster changes the tag of every topic. Where eras tell
// the former tag, a job still keeps the id under which it was published.
//
// It does not decide when a salt is added or forgotten: Apply does.
package jobid

import (
	"slices"
	"sort"

	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// Salt applies to the jobs of a partition from First up to the next salt.
type Salt struct {
	First op.Sequence
	Epoch op.Epoch
	Value uint32
}

// Mix turns the tag of a topic into that of the salt's jobs. The lowest bit
// stays set, so that no tag is 0.
func (s Salt) Mix(topic wire.JobTag) wire.JobTag { return topic ^ wire.JobTag(s.Value&^1) }

// Partition has the salts of a partition. Jobs before the first one have none.
type Partition struct {
	Salts []Salt // in rising order
	// HasForgotten says that there were earlier salts.
	HasForgotten bool
}

// Salts has the salts of a topic. It never changes, so an answer may take it
// out of the node's turn. A nil pointer has none.
type Salts struct {
	partitions []*Partition
	eras       map[op.PartitionID][]Era
}

// Era is the tag that a topic had before a restore. It applies to the jobs of
// a partition up to Last, from those of the previous era on.
type Era struct {
	Last op.Sequence
	Tag  wire.JobTag
}

// Of returns the salts of a partition. They are read-only.
func (s *Salts) Of(p op.PartitionID) Partition {
	if s == nil || int(p) >= len(s.partitions) || s.partitions[p] == nil {
		return Partition{}
	}
	return *s.partitions[p]
}

// With returns a copy of s in which a partition has other salts.
func (s *Salts) With(p op.PartitionID, salts Partition) *Salts {
	var partitions []*Partition
	if s != nil {
		partitions = slices.Clone(s.partitions)
	}
	for len(partitions) <= int(p) {
		partitions = append(partitions, nil)
	}
	partitions[p] = &salts
	return &Salts{partitions: partitions}
}

// WithEras returns a copy of s that has these eras, each list in rising order.
func (s *Salts) WithEras(eras map[op.PartitionID][]Era) *Salts {
	if s == nil {
		return &Salts{eras: eras}
	}
	return &Salts{s.partitions, eras}
}

// tagOf returns the tag that a job's topic had at its publish.
func (s *Salts) tagOf(topic wire.JobTag, p op.PartitionID, seq op.Sequence) wire.JobTag {
	if s == nil || topic == 0 {
		return topic
	}
	for _, era := range s.eras[p] {
		if seq <= era.Last {
			return era.Tag
		}
	}
	return topic
}

// ID returns the id of a job. topic is the tag of its topic; if that is 0, so
// is the tag of the id.
func (s *Salts) ID(topic wire.JobTag, p op.PartitionID, seq op.Sequence) wire.JobID {
	topic = s.tagOf(topic, p, seq)
	id := wire.JobID{Tag: topic, Partition: uint16(p), Sequence: uint64(seq)}
	if topic == 0 {
		return id
	}
	salts := s.Of(p).Salts
	if next := sort.Search(len(salts), func(i int) bool { return salts[i].First > seq }); next > 0 {
		id.Tag = salts[next-1].Mix(topic)
	}
	return id
}

// Matches reports whether id has the tag that belongs to its place in a topic.
func (s *Salts) Matches(topic wire.JobTag, id wire.JobID) bool {
	p, seq := op.PartitionID(id.Partition), op.Sequence(id.Sequence)
	// The id of a job that ended long ago must stay valid without its salt.
	if known := s.Of(p); known.HasForgotten && seq < known.Salts[0].First {
		return IsOfTopic(s.tagOf(topic, p, seq), id)
	}
	return topic != 0 && id == s.ID(topic, p, seq)
}

// IsOfTopic reports whether id has the tag of a topic, with any salt.
func IsOfTopic(topic wire.JobTag, id wire.JobID) bool {
	return topic != 0 && id.Tag>>32 == topic>>32
}
