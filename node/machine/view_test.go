package machine

import "github.com/mortarmq/mortarmq/node/op"

// MutationID returns how many metadata ops took effect.
func (v View) MutationID() uint64 { return v.m.mutation }

// ForgetCandidate returns the first of ForgetCandidates.
func (v DuplicateView) ForgetCandidate(now op.LogMillis) (t op.TopicID, p op.PartitionID, producer uint64, ok bool) {
	for c := range v.ForgetCandidates(now) {
		return c.Topic, c.Partition, c.ID, true
	}
	return 0, 0, 0, false
}
