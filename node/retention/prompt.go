package retention

import (
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/work"
)

const (
	// Prompt trims begin when one of promptShare parts of the store's memory
	// was published since the last ones.
	promptShare = 32
	// promptReadersMax bounds the groups of a topic that is trimmed promptly.
	promptReadersMax = 16
)

// prompt trims the partitions without a grace between rounds. A busy node fills
// the store's memory many times in a round, and what is cut while it is there
// is written to no segment.
type prompt struct {
	wanted    bool  // a round has met a rule without a grace
	published int64 // bytes, since due was set

	acked  container.FIFO[partitionKey] // since their last prompt trim
	listed map[partitionKey]bool        // those of acked
	due    int                          // so many at its front are trimmed now
}

type partitionKey struct {
	topic op.TopicID
	part  op.PartitionID
}

// isPrompt reports whether the rule takes a message as soon as it is settled.
func (r rule) isPrompt() bool { return r.settled && r.grace == 0 }

// SetMemory says how many bytes of records the store keeps in memory. Until it
// is called, only rounds trim.
func (p *Planner) SetMemory(bytes int64) { p.memory = bytes }

// notePrompt is called for each op that the node has proposed and applied.
func (p *Planner) notePrompt(o *op.Op) {
	switch x := &p.prompt; {
	case !x.wanted || p.memory == 0:
	case o.Kind == op.KindPublish:
		x.published += int64(format.RecordHeaderSize + len(o.Value))
		if x.published >= p.memory/promptShare {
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

// mayTrimPromptly reports whether trimPromptly has something to do. It leaves
// room in the log's queue for a round, and lets it drain for the next one.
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
		// The topic may be gone, or have another rule by now.
		if len(readers) == 0 || len(readers) > promptReadersMax || !p.ruleOf(key.topic).isPrompt() {
			continue
		}
		to := p.view.DueTo(key.topic, key.part)
		for _, g := range readers {
			c, _ := p.view.Cursor(g, key.part)
			to = min(to, c.Floor)
		}
		if to >= p.view.FirstSeq(key.topic, key.part) {
			p.propose(p.newTrim(key.topic, key.part, to))
		}
	}
}
