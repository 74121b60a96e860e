package session

// This file stops what the handler of an erased job publishes or schedules
// afterwards (erasure.md, "Stamps"). The leader decides that, and not Apply,
// because the content must not reach the journal, which may already be wiped.

import (
	"slices"

	"github.com/mortarmq/mortarmq/node/format/feature"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// StampOf returns the stamp for a job with these tags that is delivered now.
func (h sharedHost) StampOf(tags op.OwnerTags) wire.Stamp {
	if tags == (op.OwnerTags{}) || h.view.Settings().Version < feature.Stamps {
		return wire.Stamp{}
	}
	_, newest := h.view.Erasures().Count()
	return wire.Stamp{Cluster: h.conns.stampCluster(), Erasure: newest, Own: uint32(tags.Own), Root: uint32(tags.Root)}
}

// stampCluster stays the same after a restore, which also repeats the erasures.
// So the rows that wait in an outbox are still dropped.
func (cs *connections) stampCluster() uint32 { return uint32(cs.clusterOfJobs()) }

// AdmitStamp returns headers without their stamp, and decides whether a job or
// a schedule with that stamp may be proposed now. The returned headers are
// valid until the sessions run again. The code is one of these:
//
//   - CodeOK if it may.
//   - CodeUnknownDelivery if an erasure has overtaken it.
//   - CodeBackpressure if a proposed erasure would overtake it.
//   - CodeMutationNotPackable if the stamp is damaged.
func (s *Sessions) AdmitStamp(topic op.TopicID, key []byte, headers wire.Headers) (_ wire.Headers, _ wire.Code, why string) {
	return s.conns.admitStamp(topic, key, headers)
}

func (cs *connections) admitStamp(topic op.TopicID, key []byte, headers wire.Headers) (_ wire.Headers, _ wire.Code, why string) {
	text := headers.Get(wire.HeaderStamp)
	if text == nil {
		return headers, wire.CodeOK, ""
	}
	stamp, isValid := wire.ParseStamp(text)
	if !isValid {
		return nil, wire.CodeMutationNotPackable, "the header " + wire.HeaderStamp + " must have the stamp of a delivery, unchanged"
	}
	cs.unstamped = headers.AppendWithout(cs.unstamped[:0], wire.HeaderStamp)
	if stamp.Cluster != cs.stampCluster() || cs.view.Settings().Version < feature.Stamps {
		return cs.unstamped, wire.CodeOK, ""
	}

	sent := machine.HandlerPublish{Stamp: stamp, Topic: topic, Key: key, Headers: cs.unstamped}
	if cs.view.Erasures().IsOvertaken(&sent) {
		return nil, wire.CodeUnknownDelivery, "the job of this handler was erased: stop working on it"
	}
	// Apply may still reject a proposed erasure, so it must not drop anything.
	if slices.ContainsFunc(cs.erasuresBeginning, func(e *op.Receipt) bool { return cs.view.Erasures().Overtakes(e, &sent) }) {
		return nil, wire.CodeBackpressure, "an erasure of this handler's job is beginning: try again"
	}
	return cs.unstamped, wire.CodeOK, ""
}

// takeStamp removes the stamp from the headers of m, if there is one. If m must
// be dropped, it also removes all content. If it returns false for ok, it has
// rejected r.
func (ts *topics) takeStamp(r request, m *wire.Pub) (isDropped, ok bool) {
	switch headers, code, why := r.c.conns.admitStamp(op.TopicID(m.TopicID), m.Key, m.Headers); code {
	case wire.CodeOK:
		m.Headers = headers
		return false, true
	case wire.CodeUnknownDelivery:
		// The op only uses up the producer's sequence.
		*m = wire.Pub{TopicID: m.TopicID, ProducerID: m.ProducerID, ProducerSeq: m.ProducerSeq}
		return true, true
	default:
		r.refuse(code, why)
		return false, false
	}
}
