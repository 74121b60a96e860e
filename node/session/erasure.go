package session

import (
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// isDoomed reports whether an erasure has removed rec, or is about to. Such a
// record must not be sent.
func (e *env) isDoomed(gp *groupPartition, rec *format.Record) bool {
	if !e.view.Erasures().Any() {
		return false
	}
	topic := gp.group.topic
	if !e.view.Erasures().IsKept(topic, gp.part, rec.Sequence) || e.view.Erasures().Removing() == 0 {
		return !e.view.Erasures().IsKept(topic, gp.part, rec.Sequence)
	}
	tags := rec.OwnerTags(e.view.TopicDigest(topic), gp.part)
	return e.view.Erasures().Doomed(topic, gp.part, rec.Sequence, tags[:]...) != 0
}

// ErasureIsBeginning reports whether a Begin is proposed and not yet applied.
// The state then does not show what the next op would find doomed.
func (s *Sessions) ErasureIsBeginning() bool { return len(s.erasuresBeginning) > 0 }

// mayJoinErased reports whether a publish with this name could be merged into a
// job that an erasure removes, and so be lost.
func (e *env) mayJoinErased(topic op.TopicID, name []byte) bool {
	return len(e.erasuresBeginning) > 0 || e.view.Erasures().NameIsDoomed(topic, name, func(job machine.JobPlace) (op.OwnerTags, bool) {
		rec, found := e.broker.Record(topic, job.Partition, job.Sequence)
		return op.LabelOf(e.view.TopicDigest(topic), rec.Key, rec.Headers).OwnerTags, found != LookupPending
	})
}

// onErased is called with the outcome of an op of KindErase. As after a Drop, a
// leased message stays until its delivery ends, because it still takes credit.
func (s *Sessions) onErased(o *op.Op, res *machine.Result) {
	if o.BeginsErasure() && res.Code != wire.CodeQuorumLost { // after QUORUM_LOST it may still be applied
		s.erasuresBeginning = s.erasuresBeginning[min(1, len(s.erasuresBeginning)):]
	}
	switch {
	case res.Code != wire.CodeOK:
	case o.Erasure.Action == op.EraseBegin:
		s.shared.OnTimeSkipped() // wakes all groups, because a key's pause may have ended
	case o.Erasure.Action == op.EraseRemoved:
		s.shared.Activity.ForgetContent()
	case o.Removes() && o.Partition < op.ResultsPartition:
		ds := s.deliveries
		for _, id := range s.view.Readers(o.Topic) {
			gp := s.groups.partition(id, o.Partition)
			if gp == nil || gp.owner == nil {
				continue
			}
			s.work.Visit(len(o.Erasure.Records))
			for _, r := range o.Erasure.Records {
				if i := ds.find(gp, r.Sequence); i != none && ds.messages.at(i).state != msgLeased && s.view.Settled(id, o.Partition, r.Sequence) {
					ds.remove(i)
				}
			}
			gp.unreadable, gp.nextFirst = 0, s.view.Retention().NextKept(o.Topic, o.Partition, gp.nextFirst)
			gp.wakePull()
		}
	}
}
