package catchup

import (
	"cmp"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/store"
	"github.com/mortarmq/mortarmq/node/store/segment"
)

// Times of a repair.
const (
	// The pause between two rounds doubles, between these two.
	repairPauseMin = clock.Second
	repairPauseMax = 16 * clock.Second
	// growingMax is how long a round begins repairs of growing segments.
	growingMax = 10 * clock.Second
)

// Patient is the node whose segments a Mender repairs.
type Patient interface {
	// Donors returns the indexes of the nodes that are connected.
	Donors() []int
	// NotMended says why a repair has failed.
	NotMended(r *segment.Repair, why string)
}

type repairStage uint8

const (
	repairIdle     repairStage = iota
	repairRemoving             // the files of a round
	repairSealed               // the first walk: segments that no longer grow
	repairGrowing              // the second walk: the last segment of each partition
	repairReady
)

// Mender is the repairer of damaged partitions. It works in rounds, and each
// round walks over all of them. repair.go has the repair of one segment.
type Mender struct {
	*worker
	old   *worker // reads the damaged segment
	node  Patient
	chunk int    // bytes
	asked uint64 // the id of the last request for records

	stage    repairStage
	pause    clock.Duration
	nextAt   clock.Instant
	hopeless struct{ now, last bool } // of this round and of the last one: see Hopeless
	lacking  bool                     // the last round has missed a record that no Donor gave

	// Of the round:
	store    *store.Store
	position segment.RepairWalk
	repair   repair
	again    bool          // the next turn can go on at once
	reload   bool          // the result takes effect only when the node reloads its store
	frozen   bool          // see Frozen
	until    clock.Instant // the end of repairGrowing, or of repairReady
	fetched  int64         // bytes
}

// NewMender returns a Mender that is idle. See NewFetcher for the arguments.
func (e *Env) NewMender(node Patient, seed uint64, chunkBytes int) *Mender {
	m := &Mender{node: node, asked: seed, chunk: min(cmp.Or(chunkBytes, chunkBytesMax), chunkBytesMax)}
	m.worker = e.newWorker(disk.LaneBackground, func(err disk.Errno) {
		if m.stage == repairRemoving {
			m.Host.Fail(m.path, err)
			return
		}
		m.skip(m.path + ": " + err.String())
	})
	m.old = e.newWorker(disk.LaneRead, func(disk.Errno) { m.old.do(m.notFound, closeFile()) })
	return m
}

// Idle reports whether no round is under way, and its files are removed.
func (m *Mender) Idle() bool { return m.stage == repairIdle }

// Frozen reports whether no checkpoint may begin (invariant 9).
func (m *Mender) Frozen() bool { return m.frozen }

// Hopeless reports whether the last round has met a partition that only a copy
// can make whole.
func (m *Mender) Hopeless() bool { return m.hopeless.last }

// Ready reports whether new segments wait for Switch.Mend.
func (m *Mender) Ready() bool { return m.stage == repairReady }

// Begin begins a round, unless one is under way or has just ended. The Fetcher
// must be idle: both use the directory incoming.
func (m *Mender) Begin(s *store.Store) {
	now := m.Host.Now()
	if m.stage != repairIdle || now < m.nextAt {
		return
	}
	if now >= m.nextAt.Add(repairPauseMax) {
		m.pause, m.hopeless.last = 0, false
	}
	m.stage, m.store, m.position = repairSealed, s, segment.RepairWalk{}
	m.reload, m.lacking, m.fetched = false, false, 0
}

// Tick is called in each turn, after the inputs. It handles at most one chunk
// and one record, or one step of a walk.
func (m *Mender) Tick() {
	m.again = false
	switch {
	case m.stage < repairSealed || m.busy() || m.old.busy():
	case m.stage == repairReady:
		if m.Host.Now() >= m.until {
			m.discard()
		}
	case m.repair.Last > 0:
		m.advance()
	default:
		m.nextRepair()
	}
}

func (m *Mender) nextRepair() {
	r, now := m.store.NextRepair(&m.position), m.Host.Now()
	m.again = true
	m.reload = m.reload || m.position.Stuck
	switch {
	case m.position.Done && m.stage == repairSealed:
		m.stage, m.position, m.until = repairGrowing, segment.RepairWalk{}, now.Add(growingMax)
	case m.position.Done, m.stage == repairGrowing && m.reload && now >= m.until:
		m.stage, m.until = repairReady, now.Add(stallMax)
		if !m.reload {
			m.discard()
		}
	case r.Last > 0 && r.Growing == (m.stage == repairGrowing):
		m.repair, m.frozen = repair{Repair: r, next: r.First, giveUpAt: clock.Never}, r.Growing
	}
}

// skip gives the present repair up. The next round tries again.
func (m *Mender) skip(why string) {
	m.Coverage.Reach("repair.failed")
	m.node.NotMended(&m.repair.Repair, why)
	m.leave()
}

// leave ends the present repair without a result.
func (m *Mender) leave() {
	m.repair = repair{}
	m.do(func() {}, closeFile())
}

// discard ends a round, and removes its files.
func (m *Mender) discard() {
	m.Finish()
	m.stage = repairRemoving
	m.removeIncoming(func() { m.stage = repairIdle })
}

// Finish ends a round that is Ready. It returns how many bytes came from other
// nodes.
func (m *Mender) Finish() (fetched int64) {
	m.pause = min(max(2*m.pause, repairPauseMin), repairPauseMax)
	m.stage, m.store, m.frozen = repairIdle, nil, false
	m.hopeless.last, m.hopeless.now = m.hopeless.now, false
	m.nextAt = m.Host.Now().Add(m.pause)
	return m.fetched
}

// Deadline returns when Tick or Begin has something to do, or Never.
func (m *Mender) Deadline() clock.Instant {
	switch now := m.Host.Now(); {
	case m.again:
		return now
	case m.stage == repairReady:
		return m.until
	case m.repair.Last > 0:
		return m.repair.giveUpAt
	case m.nextAt > now:
		return m.nextAt
	}
	return clock.Never
}

// Receive takes a message of a Donor.
func (m *Mender) Receive(from int, answer *Message) error {
	g := &m.repair
	if len(g.sources) == 0 || from != g.sources[0] || answer.stream != m.asked {
		return nil
	}
	if len(answer.data) == 0 {
		m.ask(g.sources[1:])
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
	g.given = append([]byte(nil), answer.data...)
	g.sources, g.giveUpAt = nil, clock.Never
	return nil
}
