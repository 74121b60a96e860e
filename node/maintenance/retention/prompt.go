package retention

import (
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/work"
)

const (
	// A batch of trims between rounds is triggered each time 1/promptShare of
	// the store's memory has been published.
	promptShare = 32
	// A topic with more than promptReadersMax groups is not trimmed between
	// rounds.
	promptReadersMax = 16
)

// prompt is the state for trimming, between rounds, the partitions whose
// settled messages have no grace period. A busy node fills the store's memory
// many times during one round. Records that are removed while they are still in
// memory never have to be written to a segment.
type prompt struct {
	wanted    bool  // a round has seen a rule that removes settled messages without a grace period
	published int64 // bytes published since due was last set

	acked  container.FIFO[partitionKey] // partitions that got an ack since they were last trimmed between rounds
	listed map[partitionKey]bool        // the partitions in acked, as a set
	due    int                          // how many partitions at the front of acked are to be trimmed now
}

type partitionKey struct {
	topic op.TopicID
	part  op.PartitionID
}

// isPrompt reports whether the rule removes a message as soon as it is settled.
func (r rule) isPrompt() bool { return r.settled && r.grace == 0 }

// SetMemory tells the Planner how many bytes of records the store keeps in
// memory. Until it is called, no partition is trimmed between rounds.
func (p *Planner) SetMemory(bytes int64) { p.memory = bytes }

// notePrompt tracks publishes and acks, to decide when and which partitions to
// trim between rounds. It is called for each op that the node has proposed and
// applied.
func (p *Planner) notePrompt(o *op.Op) {
	switch x := &p.prompt; {
	case !x.wanted || p.memory == 0:
	case o.Kind == op.KindPublish:
		x.published += int64(format.RecordHeaderSize + len(o.Value))
		if x.published >= p.memory/promptShare {
			// Trimming in batches lets one Trim cover many acks.
			x.published, x.due = 0, x.acked.Len()
		}
	case o.Kind == op.KindAck:
		g, _ := p.view.Group(o.Group)
		key := partitionKey{g.Topic, o.Partition}
		if t := p.topics[partitionKey{topic: g.Topic}]; t != nil && t.isPrompt() && !x.listed[key] {
			x.listed[key] = true
			x.acked.Push(key)
		}
	}
}

// mayTrimPromptly reports whether trimPromptly has a Trim to propose now. It
// leaves a quarter of pendingMax to the running round. It returns false while a
// round is waiting to begin, because that requires all pending ops to be
// applied.
func (p *Planner) mayTrimPromptly() bool {
	roundWaits := !p.round.active && p.nextAt <= p.now.Mono
	return p.prompt.due > 0 && p.pending < pendingMax*3/4 && p.changes == 0 && !roundWaits && p.host.Accepts()
}

// trimPromptly proposes Trims that are due. It leaves half of the turn's budget
// to the round.
func (p *Planner) trimPromptly() {
	x, meter := &p.prompt, p.view.Work()
	end := meter.Turn().Entries + meter.Budget(work.Queries)/2
	for p.mayTrimPromptly() && !meter.Full(work.Queries) && meter.Turn().Entries < end {
		key := x.acked.Pop()
		x.due--
		delete(x.listed, key)
		readers := p.view.Readers(key.topic)
		meter.Step(work.Queries, "prompt trim")
		meter.Visit(1 + min(len(readers), promptReadersMax))
		// The topic may have been deleted, or its rule changed, since the ack.
		if len(readers) == 0 || len(readers) > promptReadersMax || !p.ruleOf(key.topic).isPrompt() {
			continue
		}
		to := p.view.Retention().DueTo(key.topic, key.part)
		for _, g := range readers {
			c, _ := p.view.Cursor(g, key.part)
			to = min(to, c.Floor)
		}
		if to >= p.view.FirstSeq(key.topic, key.part) {
			p.propose(p.newTrim(key.topic, key.part, to))
		}
	}
}
