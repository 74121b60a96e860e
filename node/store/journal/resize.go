package journal

import (
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/store/inflight"
)

// A file should last for so long. Each change of files costs three syncs, and
// each byte of a file has to be filled with zeros once.
const (
	fileLastsMin = clock.Second
	fileLastsMax = 16 * clock.Second
)

// A file grows in pieces with pauses between them, so that a commit waits
// behind few zeros. The pieces grow with the load, as the commits do.
const (
	piecesPerFile = 16 // of the size that the load needs
	piecePause    = 5 * clock.Millisecond
)

func (j *Journal) pieceBytes() int64 { return roundToBlock(j.resizer.target / piecesPerFile) }

// resizer gives the prepared files the size that the load needs. They stay
// prepared meanwhile: a start can use one at any of its sizes.
type resizer struct {
	j        *Journal
	requests inflight.Requests
	pause    inflight.Retry // before the next piece
	refused  inflight.Retry // no file grows until then, because the disk was full

	target  int64         // the size that the load needs
	since   clock.Instant // the current file was begun then
	largest int64         // write of the current file
	spare   int64         // see SetSpare
	cramped bool

	number        uint64 // the file that is being resized, 0 for none
	reached, goal int64  // its sizes
}

// SetSpare says how many bytes files may grow by. On a cramped disk they get
// their full size whatever the load is, while there is still room for that.
func (j *Journal) SetSpare(bytes int64, cramped bool) {
	j.resizer.spare, j.resizer.cramped = bytes, cramped
	j.resizer.resizeNext()
}

// FileBytes returns the size that the next files get.
func (j *Journal) FileBytes() int64 {
	if j.resizer.cramped {
		return j.options.FileBytes
	}
	return j.resizer.target
}

// validSize returns the nearest size that a prepared file can have.
func (j *Journal) validSize(size int64) int64 {
	return min(max(size-size%format.JournalBlock, j.options.FileBytesMin), j.options.FileBytes)
}

// isReusable reports whether a file of a size can be prepared again.
func (j *Journal) isReusable(size int64) bool {
	return size >= j.options.FileBytesMin && size <= j.options.FileBytes
}

// sizeFor returns the size of the smallest file that may take a write.
func (j *Journal) sizeFor(write int64) int64 { return j.validSize(2 * (format.JournalBlock + write)) }

// onWrite makes the target large enough for a write.
func (r *resizer) onWrite(bytes int64) {
	r.largest = max(r.largest, bytes)
	for r.target < r.j.sizeFor(bytes) {
		r.target = r.j.validSize(2 * r.target)
	}
}

// onClosed adapts the target to how fast a file got so many bytes.
func (r *resizer) onClosed(written int64) {
	j := r.j
	millis := j.now.Sub(r.since).Millis() * (r.target / format.JournalBlock) / (written / format.JournalBlock)
	switch {
	case millis < fileLastsMin.Millis()/4:
		r.target = j.validSize(4 * r.target)
	case millis < fileLastsMin.Millis():
		r.target = j.validSize(2 * r.target)
	case millis > fileLastsMax.Millis():
		r.target = max(j.validSize(r.target/2), j.sizeFor(r.largest))
	}
	r.since, r.largest = j.now, int64(len(j.writer.buf))
}

// outgrown reports whether a file that is prepared, or being prepared, is too
// small for the write. A start may have to copy it there.
func (r *resizer) outgrown() bool {
	j, p := r.j, &r.j.preparer
	needed := j.sizeFor(int64(len(j.writer.buf)))
	tooSmall := func(number uint64) bool { return j.sizes[number] < needed }
	return needed > j.options.FileBytesMin && (p.active && tooSmall(p.number) || slices.ContainsFunc(p.ready, tooSmall))
}

// goalFor returns the size that a prepared file should get now.
func (r *resizer) goalFor(size int64) int64 {
	j := r.j
	switch needed := j.sizeFor(int64(len(j.writer.buf))); {
	case r.refused.Pending():
		return size
	case j.FileBytes()-size <= r.spare:
		return j.FileBytes()
	case needed-size <= r.spare:
		return max(size, needed)
	}
	return size
}

// resizeNext begins to resize the first prepared file that needs it, or ends a
// pause that a write would wait for.
func (r *resizer) resizeNext() {
	j := r.j
	if r.pause.Pending() && j.writer.state == writeWaiting && j.phase == phaseRunning {
		r.pause.Cancel()
		r.submitPiece()
	}
	if r.number != 0 || j.phase != phaseRunning || j.options.FileBytesMin == j.options.FileBytes {
		return
	}
	for _, number := range j.preparer.ready {
		size := j.sizes[number]
		if goal := r.goalFor(size); goal != size {
			r.number, r.reached, r.goal = number, size, goal
			j.sizes[number] = min(size, goal)
			r.spare -= r.growth()
			r.submitPiece()
			return
		}
	}
}

// growth returns the bytes that the file under way takes from the disk.
func (r *resizer) growth() int64 {
	if r.number == 0 {
		return 0
	}
	return r.goal - r.j.sizes[r.number]
}

// submitPiece queues the next piece, and behind the last one a sync.
func (r *resizer) submitPiece() {
	j, w := r.j, &r.j.writer
	step := r.goal - r.reached
	neededSoon := w.state == writeWaiting || r.number == j.preparer.ready[0] && w.offset > w.file.size/2
	if !neededSoon && !r.cramped {
		step = min(step, j.pieceBytes())
	}
	if step > 0 {
		r.queue(disk.Request{Kind: disk.KindZero, Offset: r.reached, Length: step})
	} else {
		r.queue(disk.Request{Kind: disk.KindTruncate, Offset: r.goal})
	}
	r.reached += step
	if r.reached == r.goal {
		r.queue(disk.Request{Kind: disk.KindSync})
	}
}

func (r *resizer) queue(request disk.Request) {
	request.Lane, request.Handle = disk.LaneBackground, r.j.writeHandle(r.number)
	r.requests.Submit(&r.j.queue, request)
}

func (r *resizer) completed() {
	j := r.j
	if r.requests.CanRetry() {
		r.refused.Schedule(j.now.Add(j.options.RetryEvery))
	}
	switch {
	case j.phase == phaseFailed:
	case r.requests.CanRetry() && r.growth() > 0:
		r.goal = j.sizes[r.number] // a checkpoint may need what it has taken
		r.submitPiece()
	case r.requests.Err != disk.OK && !r.requests.CanRetry():
		j.fail(r.requests.Err, format.JournalName(r.number))
	case r.reached != r.goal:
		r.pause.Schedule(j.now.Add(piecePause))
		r.resizeNext()
	default:
		j.allocated += r.growth()
		j.sizes[r.number], r.number = r.goal, 0
		if j.writer.state == writeWaiting {
			j.writer.start()
		}
		r.resizeNext()
	}
}

func (r *resizer) tick(now clock.Instant) {
	if r.pause.Due(now) {
		r.submitPiece()
	}
	if r.refused.Due(now) {
		r.resizeNext()
	}
}
