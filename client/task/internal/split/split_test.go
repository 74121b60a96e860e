package split

import (
	"errors"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

var errSink = errors.New("the sink has failed")

const attempts = 32

// model is one worker with a broker and a sink, in virtual time.
type model struct {
	t       *testing.T
	size    int
	key     string // of all events
	isBad   func(event int) bool
	downFor time.Duration

	events  []modelEvent
	history History
	now     time.Duration
	calls   int
	stored  []int         // in the order of the successful calls
	doneAt  time.Duration // when the last healthy event was acknowledged
}

type modelEvent struct {
	failures int
	due      time.Duration
	isOver   bool
}

// run returns when each healthy event is acknowledged.
func (m *model) run(count int) *model {
	m.events = make([]modelEvent, count)
	for {
		isLeft := false
		for i, e := range m.events {
			isLeft = isLeft || !e.isOver && !m.isBad(i)
		}
		if !isLeft {
			return m
		}
		if ready := m.receive(); len(ready) > 0 {
			m.handle(ready)
		}
	}
}

// receive lets time pass if nothing is ready.
func (m *model) receive() (ready []int) {
	next := time.Duration(1 << 62)
	for i, e := range m.events {
		switch {
		case e.isOver:
		case e.due <= m.now && len(ready) < m.size:
			ready = append(ready, i)
		default:
			next = min(next, e.due)
		}
		if m.key != "" && !e.isOver && e.due > m.now {
			break
		}
	}
	if len(ready) == 0 {
		m.now = next
	}
	return ready
}

func (m *model) handle(ready []int) {
	var events []Event
	for _, i := range ready {
		events = append(events, Event{Key: m.key, Failures: m.events[i].failures, IsLast: m.events[i].failures == attempts-1})
	}
	b := m.history.Begin(events, len(events) < m.size)
	for part := b.Next(); part != nil; part = b.Next() {
		m.calls++
		m.now += time.Millisecond
		if m.now < m.downFor || slices.ContainsFunc(part, func(at int) bool { return m.isBad(ready[at]) }) {
			b.Failed(part, errSink, Fault)
			continue
		}
		for _, at := range part {
			m.stored = append(m.stored, ready[at])
		}
		b.Returned(part, make([]error, len(part)))
	}
	pause := b.End()
	for at, i := range ready {
		switch e := &m.events[i]; events[at].Outcome {
		case Acked:
			e.isOver, m.doneAt = true, m.now
		case Failed:
			e.due = m.now + min(2*time.Second<<min(e.failures, 20), 75*time.Minute)
			e.failures++
			e.isOver = e.failures == attempts
			if e.isOver && !m.isBad(i) {
				m.t.Fatalf("the healthy event %d is dead", i)
			}
		default:
		}
	}
	m.now += pause
}

func (m *model) want(callsMax int, timeMax time.Duration, healthyFailuresMax int) {
	m.t.Helper()
	failures := 0
	for i, e := range m.events {
		if !m.isBad(i) {
			failures += e.failures
		}
	}
	m.t.Logf("%d calls, %v, %d failures of healthy events", m.calls, m.doneAt, failures)
	if m.calls > callsMax || m.doneAt > timeMax || failures > healthyFailuresMax {
		m.t.Errorf("want at most %d calls, %v and %d failures", callsMax, timeMax, healthyFailuresMax)
	}
}

func none(int) bool { return false }

// Goal: a ten-minute outage causes few calls.
func TestOutage(t *testing.T) {
	(&model{t: t, size: 100, isBad: none, downFor: 10 * time.Minute}).run(10_000).want(450, 20*time.Minute, 20_000)
}

// Goal: a poison event at each end of a batch costs no other event an attempt.
func TestPoisonAtBothEnds(t *testing.T) {
	(&model{t: t, size: 1000, isBad: func(i int) bool { return i == 0 || i == 999 }}).run(1000).want(40, time.Second, 0)
}

// Goal: a long run of bad events, which looks like an outage, stalls the
// healthy ones behind it only briefly, whatever the size of a batch.
func TestBadEventsInARow(t *testing.T) {
	for _, size := range []int{10, 100, 1000} {
		(&model{t: t, size: size, isBad: func(i int) bool { return i < 1000 }}).run(2000).want(5000, 6*time.Minute, 0)
	}
}

// Goal: scattered bad events are not taken for an outage.
func TestTenPercentBad(t *testing.T) {
	random, isBad := rand.New(rand.NewPCG(1, 2)), make([]bool, 10_000)
	for i := range isBad {
		isBad[i] = random.IntN(10) == 0
	}
	(&model{t: t, size: 100, isBad: func(i int) bool { return isBad[i] }}).run(len(isBad)).want(12_000, 15*time.Second, 0)
}

// Goal: the events of a single key stay in order through an outage and a poison
// event, and only the first one loses attempts in the outage.
func TestSingleKey(t *testing.T) {
	m := (&model{t: t, size: 100, key: "anna", isBad: func(i int) bool { return i == 500 }, downFor: 10 * time.Minute}).run(1000)
	m.want(400, 48*time.Hour, 9)
	if !slices.IsSorted(m.stored) || len(m.stored) != 999 {
		t.Errorf("the sink has %v", m.stored)
	}
}

// Goal: the invariants hold for any calls, also if the worker stops.
func TestInvariants(t *testing.T) {
	for seed := range uint64(5000) {
		random := rand.New(rand.NewPCG(seed, 0))
		events := make([]Event, 1+random.IntN(12))
		for i := range events {
			events[i] = Event{Key: []string{"", "a", "b"}[random.IntN(3)], Failures: random.IntN(2), IsLast: random.IntN(3) == 0}
		}
		mayFail, succeeded := make([]bool, len(events)), make([]bool, len(events))
		b := (&History{strikes: random.IntN(3)}).Begin(events, false)
		for part := b.Next(); part != nil && random.IntN(20) > 0; part = b.Next() {
			kind, failures := Failure(max(random.IntN(8)-3, 0)), make([]error, len(part))
			for at, i := range part {
				mayFail[i] = len(part) == 1
				if kind > Release && random.IntN(4) == 0 {
					mayFail[i], failures[at] = true, errSink
				}
				succeeded[i] = kind > Release && failures[at] == nil
			}
			switch {
			case kind > Release:
				b.Returned(part, failures)
			case kind == Release:
				mayFail = slices.Repeat([]bool{true}, len(events)) // it costs no attempt
				fallthrough
			default:
				b.Failed(part, errSink, kind)
			}
		}
		b.End()
		isHeld := map[string]bool{}
		for i, e := range events {
			isWrong := e.Outcome == Undecided || e.Outcome == Acked && !succeeded[i] || e.Outcome == Failed && e.IsLast && !mayFail[i]
			if isWrong || isHeld[e.Key] && e.Outcome != Released {
				t.Fatalf("seed %d: event %d of %+v", seed, i, events)
			}
			isHeld[e.Key] = e.Key != "" && e.Outcome != Acked
		}
	}
}
