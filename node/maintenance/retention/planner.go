package retention

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/machine/hidden"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/store/segment"
	"github.com/mortarmq/mortarmq/node/work"
	"github.com/mortarmq/mortarmq/wire"
)

const (
	// The pause after a round is roundPause, plus stepPause for each step that
	// the round took. So rounds take only a small share of the time.
	roundPause = clock.Second
	stepPause  = 20 * clock.Microsecond
	// pendingMax limits the retention ops that are proposed but not yet
	// applied.
	pendingMax = 256
	// returnMax is how long members get to reconnect after an outage before
	// their group may be deleted as idle. They get group_idle_ms if that is
	// less.
	returnMax = clock.Minute
)

// Host is what a Planner needs of the node.
type Host interface {
	// Accepts reports whether the node is the leader, and its log currently
	// accepts retention ops.
	Accepts() bool
	// Propose queues o for the log, and reports whether it was accepted.
	Propose(o *op.Op) bool
	LogTime() op.LogMillis
	Store() Store
	// WarnKept is called when most of a segment of the topic is removed, but
	// its remaining records keep the file on disk. It reports whether it has
	// warned the operator.
	WarnKept(op.TopicID) bool
}

// Store is what a Planner needs of store.Store.
type Store interface {
	ReadFor(segment.Purpose, op.TopicID, op.PartitionID, op.Sequence) (format.Record, segment.Status)
	Bytes(op.TopicID, op.PartitionID) int64
	BytesAfter(op.TopicID, op.PartitionID, *format.Record) int64
	PlanCut(op.TopicID, op.PartitionID, op.Sequence) (cut op.Sequence, seal bool)
}

// Planner runs on the leader, and proposes the ops that enforce the retention
// settings.
type Planner struct {
	view     machine.View
	host     Host
	defaults op.Overrides
	now      clock.Reading
	proposal op.Op
	memory   int64 // see SetMemory

	eraseWithin clock.Duration // see SetEraseWithin
	erasures    erasures

	// topics has the state of each topic with a retention rule. The key with
	// partition 0 stands for all of a topic's message partitions. Each hidden
	// partition has a key of its own.
	topics  map[partitionKey]*topic
	nextAt  clock.Instant // when the next round begins
	round   round
	prompt  prompt
	pending int // Trim, Drop, GroupDelete and Tick ops that are proposed but not yet applied
	changes int // changes of settings that are proposed but not yet applied

	accepting      bool          // the result of Host.Accepts in the previous turn
	acceptingSince clock.Instant // since when Host.Accepts has been true without interruption
}

// round is the progress of the current pass over all partitions and groups.
type round struct {
	active     bool
	steps      int
	ruled      bool // a retention rule may apply to a topic or group, so another round must follow
	reading    bool // the visit is waiting for a record to be read from disk
	topic      op.TopicID
	hasSpent   bool   // topic stores dead letters that are redriven or purged
	left       uint16 // how many partitions of topic remain to be visited
	visit      visit
	hidden     *hidden.Partition // the hidden partition being visited; nil for a message partition
	nextHidden int               // the next index in hidden.Table
	inGroups   bool
	group      op.GroupID
}

// New returns a Planner that does nothing until BeginEpoch is called. defaults
// are the broker-wide settings, which apply where a topic or group has no
// override.
func New(view machine.View, host Host, defaults op.Overrides) *Planner {
	return &Planner{view: view, host: host, defaults: defaults, nextAt: clock.Never}
}

// BeginEpoch discards what earlier rounds have found out. It is called when the
// node begins to serve as the leader.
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
	if res.StepRecord.Present || len(p.view.History().Records()) > 0 {
		// The op has added a record to a hidden partition, which has a
		// retention rule of its own. If no topic has a rule, no round may be
		// planned yet (invariant 4).
		p.nextAt = min(p.nextAt, p.now.Mono.Add(roundPause))
	}
	switch o.Kind {
	case op.KindSet, op.KindTopicCreate, op.KindConfigure:
		if id := max(o.Topic, res.TopicID); o.Kind == op.KindSet || p.view.TopicOverrides(id) != "" {
			// The op may have set the first retention rule. Without a rule,
			// rounds run only for erasures (invariant 4).
			p.nextAt = min(p.nextAt, p.now.Mono.Add(roundPause))
		}
	case op.KindAck:
		if o.HasResult {
			// The result must expire even if its topic has no retention rule.
			p.nextAt = min(p.nextAt, p.now.Mono.Add(roundPause))
		}
	case op.KindRedrive, op.KindPurge, op.KindCancel:
		// The op may have spent a dead letter, which needs no rule to go.
		p.nextAt = min(p.nextAt, p.now.Mono.Add(roundPause))
	case op.KindTopicDelete:
		if res.Created == machine.CreatedDeleted {
			// The dead-letter topic has the next id, and is deleted too. A
			// later topic may reuse both ids, and must not inherit these
			// findings.
			for _, id := range [...]op.TopicID{res.TopicID, res.TopicID + 1} {
				delete(p.topics, partitionKey{topic: id})
				for _, h := range hidden.Table {
					delete(p.topics, partitionKey{id, h.ID})
				}
			}
		}
	case op.KindDrop:
		if res.Code == wire.CodeOK && res.Sequence < o.Sequence {
			p.nextAt = 0 // one Drop could not cover all messages, so run another round immediately
		}
	default:
	}
}

// Deadline returns when Tick must next be called, even if no other event
// occurs.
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

// Tick advances retention, and is called in each turn. It shares its work
// budget with operators' queries, which run first.
func (p *Planner) Tick(now clock.Reading) {
	if !p.accepting {
		p.acceptingSince = now.Mono
	}
	p.accepting = p.host.Accepts()

	r, meter := &p.round, p.view.Work()
	// The Planner is not notified when a read completes. So each turn clears
	// reading, and the waiting step asks the store again.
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
			r.hasSpent = p.view.Retention().HasSpentLetters(t.ID)
			r.ruled = r.ruled || p.setting(t.ID, op.SettingGroupIdle) > 0
		default:
			p.continueTopic()
		}
	}
}

// SetDefaults replaces the defaults that New was given. Call it before
// BeginEpoch.
func (p *Planner) SetDefaults(defaults op.Overrides) { p.defaults = defaults }

// setting returns a setting of a topic. A dead-letter topic has the settings of
// its source.
func (p *Planner) setting(id op.TopicID, s op.Setting) uint64 {
	// A source topic has an odd id, and its dead-letter topic has the next even
	// one. (id-1)|1 maps both to the source.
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
	// A member that is away after a change of leader may still resume with its
	// in-flight deliveries, so its group does not count as abandoned.
	abandoned := idle > 0 && g.IdleSince != 0 && g.Away == 0 && p.host.LogTime() > max(g.IdleSince+idle, g.HoldUntil)
	// Log time also advances while a leader has no quorum, when no member can
	// join. So give members time to reconnect after an outage.
	if abandoned && p.now.Mono.Sub(p.acceptingSince).Millis() >= min(int64(idle), returnMax.Millis()) {
		// The op names the membership epoch, so that Apply rejects it if a
		// member joins in the meantime.
		p.propose(op.Op{Kind: op.KindGroupDelete, Group: g.ID, MembershipEpoch: uint64(g.MembershipEpoch)})
	}
}

func (p *Planner) propose(o op.Op) bool {
	// Passing &o through the interface would allocate each op on the heap.
	p.proposal = o
	return p.host.Propose(&p.proposal)
}
