package machine

// This file remembers whose publishes rely on a named job, so that the erasure
// of one key does not lose the acknowledged work of another (erasure.md,
// "Merged jobs"). Since format version 13.

import (
	"slices"

	"github.com/mortarmq/mortarmq/node/format/feature"
	"github.com/mortarmq/mortarmq/node/op"
)

// mergedTagsMax limits the other owners that a job remembers. An erasure has at
// most two tags in a topic, and one is the job's own. So it cannot have both of
// two others, and a third would tell nothing more.
const mergedTagsMax = 2

// TextMerged follows the description of the job that DuplicateView.MergedJob
// has found.
const TextMerged = " also stands for a publish with another key or none, which had the same name: " +
	"erase when that job has ended, or set the option accept_loss to cancel that work too"

func (n *names) tagOf(seq op.Sequence) op.OwnerTag { return op.OwnerTag(n.valueOf(setTags, seq)) }

// mergedTags returns the other owners of job seq. 0 stands for no key.
func (n *names) mergedTags(seq op.Sequence) (tags []op.OwnerTag) {
	for x := range n.sets[setMergedTags].From(uint64(seq)) {
		if x.Key != uint64(seq) {
			break
		}
		tags = append(tags, op.OwnerTag(x.Value))
	}
	return tags
}

// forgetTags removes all that this file has stored for job seq.
func (n *names) forgetTags(seq op.Sequence) {
	for _, tag := range n.mergedTags(seq) {
		n.sets[setMergedTags].Remove(keyValue{uint64(seq), uint64(tag)})
	}
	own := uint64(n.tagOf(seq))
	n.sets[setMergedJobs].Remove(keyValue{own, uint64(seq)})
	n.sets[setTags].Remove(keyValue{uint64(seq), own})
}

// publishedTag returns the tag of the job that o publishes to a topic, or 0.
func (m *Machine) publishedTag(topic op.TopicID, o *op.Op) op.OwnerTag {
	return host{m.View()}.AppendedLabel(topic, o).Own
}

// ownersOf returns the tags of all publishes that rely on the given jobs.
func (g *group) ownersOf(jobs ...JobPlace) (tags []op.OwnerTag) {
	for _, job := range jobs {
		n := g.names(job.Partition)
		tags = append(append(tags, n.tagOf(job.Sequence)), n.mergedTags(job.Sequence)...)
	}
	return tags
}

// noteTag remembers the tag of the job that o names, because Apply cannot read
// it from the record later. The job does the work of the replaced owners too.
func (m *Machine) noteTag(g *group, job JobPlace, o *op.Op, replaced []op.OwnerTag) {
	if m.settings.Version < feature.MergedJobs {
		return
	}
	if tag := m.publishedTag(g.topic, o); tag != 0 {
		m.changeNames(g, job.Partition, func(n *names) { n.sets[setTags].Add(keyValue{uint64(job.Sequence), uint64(tag)}) })
	}
	for _, tag := range replaced {
		m.noteMerged(g, job, tag)
	}
}

// noteMerged records that a publish with the given tag relies on a named job.
func (m *Machine) noteMerged(g *group, job JobPlace, tag op.OwnerTag) {
	n, seq := g.names(job.Partition), job.Sequence
	own, others := n.tagOf(seq), n.mergedTags(seq)
	if m.settings.Version < feature.MergedJobs || tag == own || slices.Contains(others, tag) || len(others) == mergedTagsMax {
		return
	}
	m.changeNames(g, job.Partition, func(n *names) {
		n.sets[setMergedTags].Add(keyValue{uint64(seq), uint64(tag)})
		if len(others) == 0 {
			n.sets[setMergedJobs].Add(keyValue{uint64(own), uint64(seq)})
		}
	})
}

// MergedJob returns an unfinished job that the EraseBegin o would cancel,
// although a publish that it does not erase relies on that job. It finds
// none unless o has SparesMerged.
func (v DuplicateView) MergedJob(o *op.Op) (_ op.TopicID, _ JobPlace, ok bool) {
	if !o.Erasure.SparesMerged {
		return 0, JobPlace{}, false
	}
	m, r := v.m, o.Erasure.Receipt
	for id := range m.topicsOf(r) {
		t, _ := m.topics.find(id)
		g := m.defaultGroup(t)
		if g == nil || g.shared == nil {
			continue
		}
		if r.Job != "" {
			if id != o.Topic || !m.isOfTopic(placeRow{serial: o.Erasure.Serial}, id) {
				break
			}
			job := JobPlace{o.Partition, o.Erasure.Records[0].Sequence}
			n := g.names(job.Partition)
			return id, job, n != nil && len(n.mergedTags(job.Sequence)) > 0
		}
		if job, ok := m.mergedJobIn(g, r.AppendTags(nil, t.digest)); ok {
			return id, job, true
		}
	}
	return 0, JobPlace{}, false
}

// mergedJobIn returns a job of g that has one of the erased tags, and another
// owner that has none.
func (m *Machine) mergedJobIn(g *group, erased []op.OwnerTag) (JobPlace, bool) {
	stays := func(tag op.OwnerTag) bool { return !slices.Contains(erased, tag) }
	m.work.Visit(1 + len(g.shared.names)/pairsPerVisit)
	for p, n := range g.shared.names {
		if n == nil {
			continue
		}
		for _, tag := range erased {
			for x := range n.sets[setMergedJobs].From(uint64(tag)) {
				if x.Key != uint64(tag) {
					break
				}
				if seq := op.Sequence(x.Value); slices.ContainsFunc(n.mergedTags(seq), stays) {
					return JobPlace{op.PartitionID(p), seq}, true
				}
			}
		}
	}
	return JobPlace{}, false
}
