package streams

import (
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/node/internal/limits"
	"github.com/mortarmq/mortarmq/node/internal/table"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/work"
)

// Job names a job and its retries, as package workflows does.
type Job struct {
	Lane  uint32
	First op.Sequence
}

const numberMask = 1<<48 - 1

// key packs the job and a number of 48 bits, so a job's rows are neighbours.
func (j Job) key(number uint64) container.Pair {
	return container.Pair{Key: uint64(j.Lane)<<32 | uint64(j.First)>>16, Value: uint64(j.First)<<48 | number&numberMask}
}

func splitKey(k container.Pair) (_ Job, number uint64) {
	return Job{uint32(k.Key >> 32), op.Sequence(k.Key<<16|k.Value>>48) & numberMask}, k.Value & numberMask
}

// nextRow returns the first row of a job from a number on.
func nextRow[T table.Row[T]](rows *table.Table[T], j Job, from uint64) (number uint64, _ T, ok bool) {
	r, ok := rows.Ceiling(j.key(from))
	owner, number := splitKey(r.Key)
	return number, r.Value, ok && owner == j
}

// Host is what streams need of the workflows around them.
type Host interface {
	// AppendChunks stores a record in the topic of a stream.
	AppendChunks(stream Job, r Record, timestamp uint64) op.Sequence
	// TopicKey names the topic of a job, and no later topic with the same id.
	TopicKey(j Job) uint64
	// NoteChanged wakes the readers of a stream.
	NoteChanged(stream Job)
}

// Table has the streams of all queues.
type Table struct {
	host   Host
	work   *work.Meter
	limits *limits.State

	members table.Table[memberRow]
	entries table.Table[entry]    // by stream and number
	void    table.Table[mark]     // by stream and span
	open    table.Table[openSpan] // by writer and StepKey
	claims  table.Table[claim]    // by member and span
	pins    table.Table[pinWord]  // by TopicKey and sequence / pinsPerWord

	memory  Memory                // derived
	writers map[spanID]spanWriter // of the open spans; derived
}

// Memory is what the rows take, in bytes.
type Memory struct {
	Living, Ended uint64
	ByUser        map[uint32]uint64 // the shares of Living
}

// The bytes that are counted for rows. An entry includes its pins.
const (
	memberSize = 128
	entrySize  = 128
	spanSize   = 32
)

// rowsPerVisit weighs the work on rows for the meter.
const rowsPerVisit = 4

// memberRow is stored for each job that has written a chunk, and for the
// ancestors through which its chunks go.
type memberRow struct {
	target Job           // the stream that gets its chunks; it never changes
	birth  op.DeliveryID // of that stream: the delivery that wrote first
	user   uint32
	ended  bool // for good: a dead job may still go on

	run     Run    // that wrote last
	written uint32 // by that run
	open    uint32
	claims  uint32

	// The rest is used if the member is its own target.
	Bounds
	lastSpan Span
	bytes    uint64 // of the chunks in its blocks
}

// member is a copy of a row. A change takes effect when put stores it.
type member struct {
	job Job
	memberRow
}

// Init makes t an empty table.
func (t *Table) Init(host Host, meter *work.Meter, most *limits.State) {
	*t = Table{host: host, work: meter, limits: most, memory: Memory{ByUser: map[uint32]uint64{}}, writers: map[spanID]spanWriter{}}
}

// IsEmpty reports whether no job has a stream.
func (t *Table) IsEmpty() bool { return t.members.Len() == 0 }

// Has reports whether a job has rows, which FreeRow must free in the end.
func (t *Table) Has(j Job) bool {
	_, ok := t.find(j)
	return ok
}

// Memory returns what the rows take. Its map is borrowed.
func (t *Table) Memory() Memory { return t.memory }

func (t *Table) find(j Job) (member, bool) {
	row, ok := t.members.Get(j.key(0))
	return member{j, row}, ok
}

func (t *Table) put(m *member) {
	t.memory.add(&m.memberRow, 1)
	if old, ok := t.members.Get(m.job.key(0)); ok {
		t.memory.add(&old, -1)
	}
	t.members.Set(m.job.key(0), m.memberRow)
}

// add counts a member, or with times -1 no longer.
func (sum *Memory) add(m *memberRow, times int) {
	bytes := uint64(times * (memberSize + m.entries()*entrySize + int(m.open+m.claims)*spanSize))
	if m.ended {
		sum.Ended += bytes
		return
	}
	sum.Living += bytes
	sum.ByUser[m.user] += bytes
	if sum.ByUser[m.user] == 0 {
		delete(sum.ByUser, m.user)
	}
}

// End notes that a job can never run again.
func (t *Table) End(j Job) {
	if m, ok := t.find(j); ok {
		m.ended = true
		t.put(&m)
	}
}

// FreeRow deletes one row of an ended job, and reports whether it had any.
func (t *Table) FreeRow(j Job) bool {
	m, ok := t.find(j)
	switch {
	case !ok:
		return false
	case m.entries() > 0:
		t.trimOldest(&m)
		t.put(&m)
	case m.open > 0:
		step, _, _ := nextRow(&t.open, j, 0)
		t.closeSpan(j, StepKey(step))
	case m.claims > 0:
		t.dropFirstClaim(j)
	default:
		t.memory.add(&m.memberRow, -1)
		t.members.Delete(j.key(0))
	}
	return true
}
