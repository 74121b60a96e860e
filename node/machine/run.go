package machine

import "github.com/mortarmq/mortarmq/node/op"

// run is a series of consecutive producer sequences whose records are
// consecutive too, and were written in one epoch. Its first producer sequence
// is not stored: the runs of a window join without a hole and end at the
// window's last.
type run struct {
	first op.Sequence // the record of the run's first
	epoch op.Epoch
	count uint32
}

// at returns record i of the run.
func (r run) at(i uint64) op.Sequence { return r.first + op.Sequence(i) }

// joins reports whether next, a run of one record, goes on from r.
func (r run) joins(next run) bool {
	return r.count != 0 && r.epoch == next.epoch && r.at(uint64(r.count)) == next.first
}

// runsPerChunk makes a chunk 120 bytes.
const runsPerChunk = 7

// runChunk holds runs [head, end), oldest first.
type runChunk struct {
	runs      [runsPerChunk]run
	next      uint32 // the next newer chunk
	head, end uint8
}

// pushRun puts a run behind those in the window's chunks.
func (t *dedupTable) pushRun(p *partition, win *dedupWindow, r run) {
	if win.tail == 0 || t.chunks.At(win.tail).end == runsPerChunk {
		c, chunk := t.chunks.Get()
		*chunk = runChunk{}
		if win.tail == 0 {
			win.head = c
		} else {
			t.chunks.At(win.tail).next = c
		}
		win.tail = c
	}
	ch := t.chunks.At(win.tail)
	ch.runs[ch.end] = r
	ch.end++
	t.runs++
	p.runs++
}

// dropOldest takes the lowest sequence out of the window.
func (t *dedupTable) dropOldest(p *partition, win *dedupWindow) {
	win.covered--
	r := &win.newest
	if win.head != 0 {
		ch := t.chunks.At(win.head)
		r = &ch.runs[ch.head]
	}
	r.first++
	r.count--
	if r.count > 0 {
		return
	}
	assert(win.head != 0, 4)
	t.runs--
	p.runs--
	ch := t.chunks.At(win.head)
	ch.head++
	if ch.head == ch.end {
		c := win.head
		win.head = ch.next
		if win.head == 0 {
			win.tail = 0
		}
		t.chunks.Put(c)
	}
}
