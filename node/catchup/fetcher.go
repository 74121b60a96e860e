package catchup

import (
	"cmp"
	"slices"
	"strconv"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/node/format"
)

// The pause after an attempt that failed doubles, between these two.
const (
	pauseMin = 250 * clock.Millisecond
	pauseMax = 4 * clock.Second
)

// Follower is the node for which a Fetcher works.
type Follower interface {
	// Objection returns why the node cannot take a checkpoint, or "".
	Objection(offer *format.Superblock) string
	// Blank returns the superblock of a directory of this node without entries.
	Blank() format.Superblock
	// GaveUp says why an attempt has ended.
	GaveUp(from int, why string)
}

type fetchStage uint8

const (
	fetchIdle     fetchStage = iota
	fetchRemoving            // the files of a failed attempt
	fetchSaving              // its segments
	fetchAsking
	fetchCopying
	fetchReady
)

// Fetcher makes a copy of another node's checkpoint. files.go has the order of
// the files, stream.go gets one of them, and own.go keeps one that is here.
type Fetcher struct {
	*worker
	follower Follower
	chunk    int64 // bytes

	stage    fetchStage
	from     int
	attempt  uint64
	failures int  // since the last copy
	noRoom   bool // see LacksRoom
	nextAt   clock.Instant
	saved    savedSegments
	distant  bool // see SetDistant

	// Of the attempt:
	begunAt, sentAt clock.Instant
	giveUpAt        clock.Instant // unless there is progress
	reconnectBy     clock.Instant // when to give up, unless the link is back
	offer           format.Superblock
	positions       positions
	own             []disk.DirEntry // this node's files of the present partition
	scan            scan
	stream          stream
	fetched, kept   int64 // bytes
}

// NewFetcher returns a Fetcher that is idle. seed is fresh for each process.
// chunkBytes is how much it reads at once; 0 stands for the most.
func (e *Env) NewFetcher(follower Follower, seed uint64, chunkBytes int) *Fetcher {
	f := &Fetcher{follower: follower, attempt: seed, chunk: int64(min(cmp.Or(chunkBytes, chunkBytesMax), chunkBytesMax))}
	f.worker = e.newWorker(disk.LaneBackground, f.diskFailed)
	return f
}

// Idle reports whether no attempt is under way, and its files are removed.
func (f *Fetcher) Idle() bool { return f.stage == fetchIdle && f.saved.isEmpty() }

// SetDistant says that the sources may be behind a slow and unreliable link, as
// those of a standby. The Fetcher then asks for more at a time, and waits for a
// broken link as long as the source keeps its checkpoint.
func (f *Fetcher) SetDistant(distant bool) { f.distant = distant }

// Active reports whether an attempt is under way.
func (f *Fetcher) Active() bool { return f.stage >= fetchAsking }

// Forget forgets the attempts that have failed, when their cause is gone. The
// next one asks the first source.
func (f *Fetcher) Forget() { f.failures, f.noRoom, f.nextAt = 0, false, 0 }

// LacksRoom reports whether the last attempt ended because the disk was full.
func (f *Fetcher) LacksRoom() bool { return f.noRoom }

// Bytes returns how much of the last attempt came from the other node, and how
// much this one had.
func (f *Fetcher) Bytes() (fetched, kept int64) { return f.fetched, f.kept }

// Begin begins an attempt, unless one is under way or has just failed. It asks
// the first of sources, and after each failure the next one.
func (f *Fetcher) Begin(sources []int) (from int, begun bool) {
	now := f.Host.Now()
	if f.distant && f.Active() && !slices.Contains(sources, f.from) {
		// Other nodes are in reach, so the source has failed and not the link.
		f.reconnectBy = min(f.reconnectBy, now.Add(disconnectedMax))
	}
	if f.stage != fetchIdle || now < f.nextAt {
		return 0, false
	}
	f.attempt++
	f.stage, f.from = fetchAsking, sources[f.failures%len(sources)]
	f.fetched, f.kept = 0, 0
	f.begunAt, f.giveUpAt, f.reconnectBy = now, now.Add(stallMax), clock.Never
	f.sendToSource(Message{kind: kindAsk})
	return f.from, true
}

func (f *Fetcher) sendToSource(m Message) {
	m.attempt, f.sentAt = f.attempt, f.Host.Now()
	f.send(f.from, m)
}

// noteProgress postpones the timeout here, and at the source: while this node
// checks its own files, the source would otherwise hear nothing.
func (f *Fetcher) noteProgress() {
	now := f.Host.Now()
	f.giveUpAt = now.Add(stallMax)
	if now.Sub(f.sentAt) >= stallMax/6 {
		f.sendToSource(Message{kind: kindBusy})
	}
}

// Receive takes a message of a Source.
func (f *Fetcher) Receive(from int, m *Message) error {
	switch {
	case !f.Active() || f.stage == fetchReady || from != f.from || m.attempt != f.attempt:
		// It belongs to an attempt that needs no more messages.
	case m.kind == kindRefuse:
		f.GiveUp("that node says " + strconv.Quote(string(m.data)))
	case m.kind == kindData:
		return f.onData(m)
	case m.kind == kindBlank && f.stage == fetchAsking:
		f.offer = f.follower.Blank()
		f.consider(m)
	case f.stage != fetchAsking || m.file.kind != fileMetadata:
		return ErrMessage
	default:
		f.onOffer(m)
	}
	return nil
}

func (f *Fetcher) onOffer(m *Message) {
	var err error
	f.offer, err = format.DecodeSuperblock(m.data, 0)
	if err := errUnless(err, m.file.first <= f.offer.SnapshotRecords); err != nil {
		f.GiveUp("the offer: " + err.Error())
		return
	}
	f.consider(m)
}

// consider begins the copy of f.offer, unless the node objects.
func (f *Fetcher) consider(m *Message) {
	if why := f.follower.Objection(&f.offer); why != "" {
		f.GiveUp(why)
	} else {
		f.stage = fetchCopying
		f.copyAll(m.file)
	}
}

// OnPeer is called when the link to a node opens or closes. Reads that were in
// flight are repeated.
func (f *Fetcher) OnPeer(index int, up bool) {
	switch {
	case !f.Active() || index != f.from:
	case f.stage == fetchAsking:
		f.GiveUp("the link broke")
	case !up && f.distant:
	case !up:
		f.reconnectBy = f.Host.Now().Add(disconnectedMax)
	default:
		f.Coverage.Reach("catchup.resumed")
		f.reconnectBy = clock.Never
		f.restartReads()
	}
}

// Tick is called in each turn.
func (f *Fetcher) Tick() {
	if f.Host.Now() >= f.Deadline() {
		f.GiveUp("the copy stood still")
	}
}

// Deadline returns when Tick gives up, or Never.
func (f *Fetcher) Deadline() clock.Instant {
	if !f.Active() {
		return clock.Never
	}
	return min(f.giveUpAt, f.reconnectBy)
}

func (f *Fetcher) diskFailed(err disk.Errno) {
	switch {
	case f.stage == fetchRemoving:
		f.Host.Fail(f.path, err)
	case f.stage == fetchSaving:
		f.removeFiles()
	case f.stream.local:
		f.download()
	case f.last.Kind == disk.KindList: // of this node's own partition
		f.then()
	default:
		f.GiveUp(f.path + ": " + err.String())
	}
}

// GiveUp ends the attempt, and removes its files except whole segments.
func (f *Fetcher) GiveUp(why string) {
	f.Coverage.Reach("catchup.gave_up")
	now := f.Host.Now()
	f.nextAt = now.Add(min(pauseMin<<min(f.failures, 8), pauseMax))
	f.noRoom = f.last.Err == disk.ErrNoSpace
	if f.noRoom {
		// The next attempt may fail too. Wait as long again as this one took,
		// to spare the source.
		f.Coverage.Reach("catchup.disk_full")
		f.nextAt = f.nextAt.Add(now.Sub(f.begunAt))
	}
	f.failures++
	f.end(kindCancel, fetchRemoving)
	if f.noRoom || f.saved.isEmpty() {
		f.removeFiles()
	} else {
		f.saveSegments()
	}
	f.follower.GaveUp(f.from, why)
}

func (f *Fetcher) end(k kind, next fetchStage) {
	f.sendToSource(Message{kind: k})
	f.stage = next
	f.positions, f.own = positions{}, nil
	f.scan, f.stream = scan{}, stream{}
}

// Ready reports whether the copy is whole and synced.
func (f *Fetcher) Ready() bool { return f.stage == fetchReady }

// Finish ends an attempt that is Ready. It returns the source's superblock for
// Switch.Commit, or nil if the node objects by now.
func (f *Fetcher) Finish() *format.Superblock {
	if why := f.follower.Objection(&f.offer); why != "" {
		f.GiveUp(why)
		return nil
	}
	f.failures, f.noRoom = 0, false
	f.saved = savedSegments{} // the switch removes the rest
	f.end(kindDone, fetchIdle)
	return &f.offer
}
