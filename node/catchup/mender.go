package catchup

import (
	"cmp"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/fault"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/store"
	"github.com/mortarmq/mortarmq/node/store/segment"
)

// Times of a repair.
const (
	// The pause between two rounds doubles, between these two.
	mendPauseMin = clock.Second
	mendPauseMax = 16 * clock.Second
	// growingMax is how long a round begins repairs of growing segments.
	growingMax = 10 * clock.Second
)

// Patient is the node for which a Mender works.
type Patient interface {
	// Donors returns the places of the nodes that are connected.
	Donors() []int
	// NotMended says why a repair has failed.
	NotMended(r *segment.Repair, why string)
}

type mendStage uint8

const (
	mendIdle     mendStage = iota
	mendRemoving           // what a round has left
	mendFixed              // the first walk: all but growing segments
	mendGrowing            // the second walk
	mendReady
)

// Mender repairs damaged partitions, in rounds. A round walks over all of them.
// mending.go has one repair.
type Mender struct {
	*worker
	old   *worker // reads the damaged segment
	node  Patient
	chunk int    // bytes
	asked uint64 // names the last question

	stage  mendStage
	pause  clock.Duration
	nextAt clock.Instant

	// Of the round:
	store   *store.Store
	place   segment.RepairWalk
	mending mending
	again   bool          // the next turn can go on at once
	reload  bool          // the node has to, for the round to count
	frozen  bool          // see Frozen
	until   clock.Instant // the end of mendGrowing, or of mendReady
	fetched int64         // bytes
}

// NewMender returns a Mender that is idle. See NewFetcher for the arguments.
func (e *Env) NewMender(node Patient, seed uint64, chunkBytes int) *Mender {
	m := &Mender{node: node, asked: seed, chunk: min(cmp.Or(chunkBytes, chunkBytesMax), chunkBytesMax)}
	m.worker = e.newWorker(disk.LaneBackground, func(err disk.Errno) {
		if m.stage == mendRemoving {
			m.Host.Fail(m.path, err)
			return
		}
		m.skip(m.path + ": " + err.String())
	})
	m.old = e.newWorker(disk.LaneRead, func(disk.Errno) { m.old.do(m.notFound, closeFile()) })
	return m
}

// Idle reports whether nothing is left of any round.
func (m *Mender) Idle() bool { return m.stage == mendIdle }

// Frozen reports whether no checkpoint may begin (invariant 9).
func (m *Mender) Frozen() bool { return m.frozen && !fault.On("checkpoint_in_repair") }

// Ready reports whether new segments wait for Switch.Mend.
func (m *Mender) Ready() bool { return m.stage == mendReady }

// Begin begins a round, unless one is under way or has just ended. The Fetcher
// must be idle: both use the directory incoming.
func (m *Mender) Begin(s *store.Store) {
	now := m.Host.Now()
	if m.stage != mendIdle || now < m.nextAt {
		return
	}
	if now >= m.nextAt.Add(mendPauseMax) {
		m.pause = 0
	}
	m.stage, m.store, m.place, m.reload, m.fetched = mendFixed, s, segment.RepairWalk{}, false, 0
}

// Tick is called in each turn, after the inputs. It handles at most one chunk
// and one record, or one step of a walk.
func (m *Mender) Tick() {
	m.again = false
	switch {
	case m.stage < mendFixed || m.busy() || m.old.busy():
	case m.stage == mendReady:
		if m.Host.Now() >= m.until {
			m.discard()
		}
	case m.mending.Last > 0:
		m.advance()
	default:
		m.nextRepair()
	}
}

func (m *Mender) nextRepair() {
	r, now := m.store.NextRepair(&m.place), m.Host.Now()
	m.again, m.reload = true, m.reload || m.place.Stuck
	switch {
	case m.place.Done && m.stage == mendFixed:
		m.stage, m.place, m.until = mendGrowing, segment.RepairWalk{}, now.Add(growingMax)
	case m.place.Done, m.stage == mendGrowing && m.reload && now >= m.until:
		if m.stage, m.until = mendReady, now.Add(stillMax); !m.reload {
			m.discard()
		}
	case r.Last > 0 && r.Growing == (m.stage == mendGrowing):
		m.mending, m.frozen = mending{Repair: r, next: r.First, giveUpAt: clock.Never}, r.Growing
	}
}

// skip gives the present repair up. The next round tries again.
func (m *Mender) skip(why string) {
	m.Coverage.Reach("repair.failed")
	m.node.NotMended(&m.mending.Repair, why)
	m.leave()
}

// leave ends the present repair without a result.
func (m *Mender) leave() {
	m.mending = mending{}
	m.do(func() {}, closeFile())
}

// discard ends a round, and removes its files.
func (m *Mender) discard() {
	m.Finish()
	m.stage = mendRemoving
	m.removeIncoming(func() { m.stage = mendIdle })
}

// Finish ends a round that is Ready. It returns how many bytes came from other
// nodes.
func (m *Mender) Finish() (fetched int64) {
	m.pause = min(max(2*m.pause, mendPauseMin), mendPauseMax)
	m.stage, m.store, m.frozen, m.nextAt = mendIdle, nil, false, m.Host.Now().Add(m.pause)
	return m.fetched
}

// Deadline returns when Tick or Begin has something to do, or Never.
func (m *Mender) Deadline() clock.Instant {
	switch now := m.Host.Now(); {
	case m.again:
		return now
	case m.stage == mendReady:
		return m.until
	case m.mending.Last > 0:
		return m.mending.giveUpAt
	case m.nextAt > now:
		return m.nextAt
	}
	return clock.Never
}

// Receive takes a message of a Donor.
func (m *Mender) Receive(from int, answer *Message) error {
	g := &m.mending
	if len(g.donors) == 0 || from != g.donors[0] || answer.stream != m.asked {
		return nil
	}
	if len(answer.data) == 0 {
		m.ask(g.donors[1:])
		return nil
	}
	for b, next := answer.data, g.next; len(b) > 0; next++ {
		rec, n, err := format.DecodeRecord(b)
		if err != nil || rec.Sequence != next {
			return ErrMessage
		}
		b = b[n:]
	}
	m.Coverage.Reach("repair.records_fetched")
	m.fetched += int64(len(answer.data))
	g.given, g.donors, g.giveUpAt = append([]byte(nil), answer.data...), nil, clock.Never
	return nil
}
