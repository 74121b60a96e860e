package journal

import (
	"slices"

	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/node/op"
)

// usedKnown is for how many of the newest files a wiper knows the used part.
const usedKnown = 64

// wiper erases everything written so far from the journal's files. A busy
// journal overwrites it within minutes, and a quiet one would keep it for days.
// A wipe has three steps:
//
//  1. Two files are prepared that hold only zeros.
//  2. The writer goes on in the first of them.
//  3. The older files are retired, as after any checkpoint. Each is prepared
//     again with zeros over its used part, or removed.
//
// So a wipe writes about as much as the journal has written since the last one.
// Nothing of it is durable: after a crash the store begins another one.
type wiper struct {
	last uint64 // the newest file that the wipe under way has to clear; 0: none
	// used has, by file number, how far the writer got in each file that held
	// only zeros when it was prepared.
	used map[uint64]int64
}

// BeginWipe begins a wipe. ContinueWipe takes its steps.
func (j *Journal) BeginWipe() {
	// Retired files go last, one in each step. Wipes that overtake each other
	// would never get to them.
	if j.Wiping() {
		j.retirer.removeSparesBeyond(max(0, 2-len(j.preparer.ready)))
	}
	j.wiper.last = j.writer.file.number
}

// Wiping reports whether a wipe is under way.
func (j *Journal) Wiping() bool { return j.wiper.last != 0 }

// ContinueWipe takes the next step of a wipe, if it can. If that is to retire
// files, it returns the last entry in them, which a checkpoint must cover.
func (j *Journal) ContinueWipe() (covered op.Number, retires bool) {
	p, w := &j.preparer, &j.writer
	if j.usedBytes(w.file.number) > 0 {
		// The writer has gone on by itself, in a file that may hold old
		// entries.
		j.wiper.last = w.file.number
	}
	switch {
	case j.phase != phaseRunning || p.active || p.requests.Busy() || j.resizer.number != 0:
	case !j.readyAreZeros():
		p.prepareAgain()
	case j.leavesFile() && j.CanAppend(), !w.file.hasHeader && j.CanAppend():
		w.recordDurableTo() // any write will do
	case j.newestFile <= j.wiper.last || len(p.leftovers) > 0:
		p.prepareNext()
	case j.FirstFile() <= j.wiper.last:
		return w.file.first - 1, true
	case len(j.retirer.free) > 0 && len(p.ready) >= 2:
		j.RemoveSpare()
	case len(j.retirer.free) > 0:
		p.prepareNext()
	default:
		j.wiper.last = 0
	}
	return 0, false
}

// readyAreZeros reports whether no prepared file holds anything.
func (j *Journal) readyAreZeros() bool {
	return !slices.ContainsFunc(j.preparer.ready, func(number uint64) bool { return j.usedBytes(number) > 0 })
}

// usedBytes returns from where on a file is known to hold only zeros.
func (j *Journal) usedBytes(number uint64) int64 {
	if n, ok := j.wiper.used[number]; ok {
		return n
	}
	return j.options.FileBytes
}

// leavesFile reports whether the next write begins a file for a wipe. It waits
// for two prepared ones, so that no later write has to wait for it.
func (j *Journal) leavesFile() bool {
	f := &j.writer.file
	return f.number <= j.wiper.last && f.hasHeader && len(j.preparer.ready) >= 2 && j.readyAreZeros()
}

// wipeWants returns how many prepared files a wipe needs.
func (j *Journal) wipeWants() int {
	p := &j.preparer
	switch {
	case !j.Wiping():
		return 0
	case len(p.leftovers) > 0:
		return len(p.ready) + 1
	case j.writer.file.number <= j.wiper.last || len(j.retirer.free) > 0:
		return 2
	}
	return 0
}

// onPrepared notes a file that holds only zeros, or may hold more.
func (k *wiper) onPrepared(number uint64, zeros bool) {
	if k.used == nil {
		k.used = map[uint64]int64{}
	}
	delete(k.used, number-usedKnown)
	if zeros {
		k.used[number] = 0
	}
}

// onClosed notes how far the writer came in a file.
func (k *wiper) onClosed(number uint64, offset int64) {
	if _, ok := k.used[number]; ok {
		k.used[number] = offset
	}
}

// prepareAgain treats the prepared files like those of an earlier process, so
// that they are overwritten in order.
func (p *preparer) prepareAgain() {
	for _, number := range p.ready {
		p.requests.Submit(&p.j.queue, disk.Request{Kind: disk.KindClose, Lane: disk.LaneBackground, Handle: p.j.writeHandle(number)})
	}
	first := p.takeReady()
	p.leftovers, p.ready = slices.Concat(p.ready, p.leftovers), p.ready[:0]
	p.takeOver(first)
}

// queueWipe overwrites what the file that is being prepared held before. It has
// its new name by then, so no recovery looks for entries in it.
func (p *preparer) queueWipe() {
	p.wiped = p.j.Wiping()
	n := p.j.usedBytes(p.number)
	if p.retired > 0 {
		n = p.j.usedBytes(p.retired)
	}
	if p.wiped && n > 0 {
		p.queue(disk.Request{Kind: disk.KindZero, Length: min(n, p.j.sizes[p.number])})
		p.queue(disk.Request{Kind: disk.KindSync})
	}
}
