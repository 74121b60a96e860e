package retention

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/internal/hidden"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/store/segment"
	"github.com/mortarmq/mortarmq/node/work"
	"github.com/mortarmq/mortarmq/wire"
)

const (
	// The pause after a round grows with its steps, so that rounds take a small
	// share of the time.
	roundPause = clock.Second
	stepPause  = 20 * clock.Microsecond
	// pendingMax bounds the ops in the log's queue.
	pendingMax = 256
	// returnMax is how long members get to come back after an outage, or
	// group_idle_ms if that is less.
	returnMax = clock.Minute
)

// Host is what a Planner needs of the node.
type Host interface {
	// Accepts reports whether the node leads, and its log takes these ops.
	Accepts() bool
	// Propose reports whether o is in the log's queue.
	Propose(o *op.Op) bool
	LogTime() op.LogMillis
	Store() Store
	// WarnKept is told that a segment of the topic is mostly removed, and stays
	// for the rest. It reports whether it has warned the operator.
	WarnKept(op.TopicID) bool
}

// Store is what a Planner needs of store.Store.
type Store interface {
	ReadFor(segment.Purpose, op.TopicID, op.PartitionID, op.Sequence) (format.Record, segment.Status)
	Bytes(op.TopicID, op.PartitionID) int64
	BytesAfter(op.TopicID, op.PartitionID, *format.Record) int64
	PlanCut(op.TopicID, op.PartitionID, op.Sequence) (cut op.Sequence, seal bool)
}

// Planner proposes what the settings of retention ask for.
type Planner struct {
	view     machine.View
	host     Host
	defaults op.Overrides
	now      clock.Reading
	proposal op.Op
	memory   int64 // see SetMemory

	eraseWithin clock.Duration // see SetEraseWithin
	erasures    erasures

	topics  map[partitionKey]*topic // with a rule: partition 0 for all of the messages, and each hidden one
	nextAt  clock.Instant           // of the next round
	round   round
	prompt  prompt
	pending int // Trims, Drops, GroupDeletes and Ticks in the log's queue
	changes int // Sets, likewise

	accepting      bool          // in the last turn
	acceptingSince clock.Instant // without a break
}

// round is the progress of the present round.
type round struct {
	active     bool
	steps      int
	ruled      bool // something has a rule
	reading    bool // the visit waits for a record
	topic      op.TopicID
	left       uint16 // partitions of it
	visit      visit
	hidden     *hidden.Partition // of the visit, or nil for messages
	nextHidden int               // in hidden.Table
	inGroups   bool
	group      op.GroupID
}

// New returns a Planner that waits for BeginEpoch. defaults are the broker's.
func New(view machine.View, host Host, defaults op.Overrides) *Planner {
	return &Planner{view: view, host: host, defaults: defaults, nextAt: clock.Never}
}

// BeginEpoch is called when the node begins to serve.
func (p *Planner) BeginEpoch() {
	*p = Planner{view: p.view, host: p.host, defaults: p.defaults, memory: p.memory, eraseWithin: p.eraseWithin}
	p.topics = map[partitionKey]*topic{}
	p.prompt.listed = map[partitionKey]bool{}
}

// OnProposed is called for each op that the node proposes.
func (p *Planner) OnProposed(k op.Kind) { p.count(k, 1) }

func (p *Planner) count(k op.Kind, n int) {
	switch k {
	case op.KindTrim, op.KindDrop, op.KindGroupDelete, op.KindTick:
		p.pending += n
	case op.KindSet, op.KindConfigure:
		p.changes += n
	default:
	}
}

// OnApplied is called when an op that the node proposed is applied.
func (p *Planner) OnApplied(o *op.Op, res *machine.Result) {
	p.count(o.Kind, -1)
	p.notePrompt(o)
	if res.StepRecord.Present || len(p.view.HistoryRecords()) > 0 {
		p.nextAt = min(p.nextAt, p.now.Mono.Add(roundPause))
	}
	switch o.Kind {
	case op.KindSet, op.KindTopicCreate, op.KindConfigure:
		if id := max(o.Topic, res.TopicID); o.Kind == op.KindSet || p.view.TopicOverrides(id) != "" {
			p.nextAt = min(p.nextAt, p.now.Mono.Add(roundPause))
		}
	case op.KindAck:
		if o.HasResult {
			p.nextAt = min(p.nextAt, p.now.Mono.Add(roundPause))
		}
	case op.KindTopicDelete:
		if res.Created == machine.CreatedDeleted {
			for _, id := range [...]op.TopicID{res.TopicID, res.TopicID + 1} {
				delete(p.topics, partitionKey{topic: id})
				for _, h := range hidden.Table {
					delete(p.topics, partitionKey{id, h.ID})
				}
			}
		}
	case op.KindDrop:
		if res.Code == wire.CodeOK && res.Sequence < o.Sequence {
			p.nextAt = 0 // there were too many for one op
		}
	default:
	}
}

// Deadline returns when Tick has something to do though nothing happened.
func (p *Planner) Deadline() clock.Instant {
	if p.mayTrimPromptly() {
		return p.now.Mono
	}
	return p.roundDeadline()
}

func (p *Planner) roundDeadline() clock.Instant {
	switch r := &p.round; {
	case !r.active && (p.nextAt == clock.Never || p.pending > 0):
		return clock.Never // no round is planned, or the last one's ops are not applied
	case r.reading || p.pending >= pendingMax: // invariant 2
		return clock.Never
	case p.changes > 0 || !p.host.Accepts(): // invariant 1
		return clock.Never
	case r.active:
		return p.now.Mono
	}
	return max(p.nextAt, p.now.Mono)
}

// Tick is called in each turn. It shares the work budget of operators' queries,
// which run first.
func (p *Planner) Tick(now clock.Reading) {
	if !p.accepting {
		p.acceptingSince = now.Mono
	}
	p.accepting = p.host.Accepts()

	r, meter := &p.round, p.view.Work()
	p.now, r.reading = now, false
	p.trimPromptly()
	for ; p.roundDeadline() <= now.Mono && !meter.Full(work.Queries); r.steps++ {
		meter.Step(work.Queries, "retention")
		meter.Visit(1)
		switch {
		case !r.active:
			*r, p.nextAt = round{active: true, ruled: p.defaults != ""}, clock.Never
			p.planErasures()
		case p.erasures.ticks > 0:
			p.sweepNames()
		case r.inGroups:
			p.nextGroup()
		case r.left == 0 && !p.beginHidden():
			t, ok := p.view.NextTopic(r.topic)
			r.topic, r.left, r.inGroups = t.ID, t.Partitions, !ok
			r.ruled = r.ruled || p.setting(t.ID, op.SettingGroupIdle) > 0
		default:
			p.continueTopic()
		}
	}
}

// setting returns a setting of a topic. A dead-letter topic has the settings of
// its source.
func (p *Planner) setting(id op.TopicID, s op.Setting) uint64 {
	return p.view.TopicOverrides((id-1)|1).Get(s, p.defaults.Value(s))
}

// nextGroup deletes the next group if it has been idle for too long. After the
// last group it ends the round.
func (p *Planner) nextGroup() {
	r := &p.round
	g, ok := p.view.NextGroup(r.group)
	r.group, r.active = g.ID, ok
	if !ok {
		if r.ruled {
			p.nextAt = min(p.nextAt, p.now.Mono.Add(roundPause+clock.Duration(r.steps)*stepPause))
		}
		return
	}
	idle := op.LogMillis(p.view.GroupSetting(g.ID, op.SettingGroupIdle, p.defaults.Value(op.SettingGroupIdle)))
	r.ruled = r.ruled || idle > 0
	// An owner that is away may still resume, with its running deliveries.
	abandoned := idle > 0 && g.IdleSince != 0 && g.Away == 0 && p.host.LogTime() > max(g.IdleSince+idle, g.HoldUntil)
	// Log time also runs while a leader has no quorum, and nobody can join.
	if abandoned && p.now.Mono.Sub(p.acceptingSince).Millis() >= min(int64(idle), returnMax.Millis()) {
		p.propose(op.NewGroupDelete(g.ID, uint64(g.MembershipEpoch)))
	}
}

func (p *Planner) propose(o op.Op) bool {
	p.proposal = o
	return p.host.Propose(&p.proposal)
}
