package machine

// This file says which publishes of a handler come too late, because its job
// was erased meanwhile (erasure.md, "Stamps"). Since format version 13.

import (
	"slices"

	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// HandlerPublish is a publish, or the job of a schedule, with the stamp of its
// handler's delivery.
type HandlerPublish struct {
	Stamp   wire.Stamp
	Topic   op.TopicID
	Key     []byte
	Headers wire.Headers
}

// owner returns the digest of the publish's key, or else of its handler key.
func (p *HandlerPublish) owner() (_ op.KeyDigest, ok bool) {
	if len(p.Key) > 0 {
		return op.DigestKey(p.Key), true
	}
	digest, ok := p.Headers.HandlerKey()
	return op.KeyDigest(digest), ok
}

// IsOvertaken reports whether an erasure that has begun after the delivery
// Overtakes p. That erasure may be complete.
func (v ErasureView) IsOvertaken(p *HandlerPublish) bool {
	if _, newest := v.Count(); newest <= p.Stamp.Erasure {
		return false
	}
	key, ok := p.owner()
	if !ok {
		return false
	}
	t := &v.m.erasures
	for x := range t.byKey.From(uint64(key)) {
		if x.Key != uint64(key) {
			break
		}
		if x.Value <= uint64(p.Stamp.Erasure) {
			continue
		}
		if e, _ := t.all.Get(keyValue{Key: x.Value}); v.Overtakes(e.Receipt, p) {
			return true
		}
	}
	return false
}

// Overtakes reports whether r matches both p and the job of p's handler. A job
// that stays may publish with the erased key, as one does that announces the
// deletion, or that imports a returning customer.
func (v ErasureView) Overtakes(r *op.Receipt, p *HandlerPublish) bool {
	if key, ok := p.owner(); !ok || key != r.Key || r.Job != "" {
		return false
	}
	tags := v.m.tagsOf(r)
	isOfJob := func(tag op.OwnerTag) bool { return uint32(tag) == p.Stamp.Own || uint32(tag) == p.Stamp.Root }
	return slices.Contains(tags, op.TagOf(v.m.View().TopicDigest(p.Topic), p.Key, p.Headers)) && slices.ContainsFunc(tags, isOfJob)
}
