package format

import "github.com/mortarmq/mortarmq/node/op"

// OwnerTags returns the tags of the keys whose content r is. Unused elements
// are 0, and a tag may repeat. r is in partition p of the given topic.
//
// A message has its own tag (op.TagOf), and the two that it has inherited as a
// child, a hook or a dead letter in a named topic. A record of a hidden
// partition has the two tags of its job, in the place of a producer.
func (r *Record) OwnerTags(topic op.TopicDigest, p op.PartitionID) [3]op.OwnerTag {
	if p >= op.ResultsPartition {
		return [3]op.OwnerTag{op.OwnerTag(r.ProducerID), op.OwnerTag(r.ProducerSeq)}
	}
	inherited, _ := op.CutLabel(r.Headers)
	return [3]op.OwnerTag{inherited.Own, inherited.Root, op.TagOf(topic, r.Key, r.Headers)}
}
