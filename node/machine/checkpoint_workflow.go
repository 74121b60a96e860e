package machine

// This file stores, loads and checks the workflowTable. A checkpoint freezes
// all its tables when it begins.

import (
	"cmp"
	"fmt"
	"io"

	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// tagWorkflows is a record of the cursor file, since version 6. The cursor end
// counts it as an entry. It has the number of a table (1), and then for each
// row its key (16) and what the row's method append writes.
const tagWorkflows byte = 130

// stored returns the tables by their numbers, so a new one goes last.
func (t *workflowTable) stored() []storedTable {
	return []storedTable{
		&t.lanes, &t.workflows, &t.firstJobs, &t.steps, &t.sets, &t.children, &t.links, &t.values, &t.urgent, &t.dead, &t.ended,
		&t.expiring, &t.stamps, &t.eras, &t.notes, &t.toldIDs, &t.replans, &t.salts,
		&t.hooks.rows, &t.hooks.lastOnCancel, &t.stopping, &t.kept, &t.restarts, &t.restarting,
		&t.holds, &t.inHistory, &t.outcomeBytes,
	}
}

// storedTable is a table with rows of any type.
type storedTable interface {
	Len() int
	freeze(number byte) frozenTable
	load(r *reader)
	digest(w io.Writer)
}

// frozenTable appends a record with the next block of a table.
type frozenTable func(b []byte) (out []byte, rows int, more bool)

// row is the value of a table. read is the inverse of append.
type row[T any] interface {
	append(b []byte) []byte
	read(r *reader) T
}

// table is an ordered map that a checkpoint can store.
type table[T row[T]] struct{ container.Table[T] }

// nextJob returns the first job of a lane, from one on, that is a key, or 0.
func (t *table[T]) nextJob(from jobRef) op.Sequence {
	if r, ok := t.Ceiling(from.key()); ok && refOf(r.Key).lane == from.lane {
		return refOf(r.Key).seq
	}
	return 0
}

func (t *table[T]) freeze(number byte) frozenTable {
	blocks := t.Freeze()
	return func(b []byte) ([]byte, int, bool) {
		rows := blocks[0]
		blocks[0], blocks = nil, blocks[1:]
		b, at := beginRecord(b, tagWorkflows)
		b = append(b, number)
		for _, r := range rows {
			b = r.Value.append(putPair(b, r.Key))
		}
		return endRecord(b, at), len(rows), len(blocks) > 0
	}
}

func (t *table[T]) load(r *reader) {
	var value T
	for len(r.b) > 0 && !r.bad {
		before := t.Len()
		t.Set(keyValue{r.u64(), r.u64()}, value.read(r))
		r.bad = r.bad || t.Len() == before
	}
}

func (t *table[T]) digest(w io.Writer) {
	var b []byte
	for key, value := range t.From(keyValue{}) {
		b = value.append(putPair(b[:0], key))
		w.Write(b)
	}
}

func putPair(b []byte, x keyValue) []byte { return putU64(putU64(b, x.Key), x.Value) }

func putBool(b []byte, v bool) []byte {
	if v {
		return append(b, 1)
	}
	return append(b, 0)
}

func (l lane) append(b []byte) []byte {
	b = putU16(putU16(putU16(b, uint16(l.group)), uint16(l.topic)), uint16(l.partition))
	return putU64(putBool(b, l.closed), l.serial)
}

func (lane) read(r *reader) lane {
	return lane{op.GroupID(r.u16()), op.TopicID(r.u16()), op.PartitionID(r.u16()), r.u8() == 1, r.u64()}
}

// rowIsOfEighth is set in a byte of a workflow, a step or a set that ends with
// the fields of version 8. A row in which those are zero has its older layout.
const rowIsOfEighth = 0x40

func (w workflowRow) append(b []byte) []byte {
	b = putU32(putU32(putU64(b, uint64(w.current)), w.valueBytes), w.children)
	b = putU32(putU32(b, w.user), w.sweepAt)
	b = putU16(putU16(putU16(b, w.steps), w.taken), w.waitsFor)
	if w.replay == (replayState{}) {
		return append(b, w.depth, byte(w.state))
	}
	b = append(b, w.depth, byte(w.state)|rowIsOfEighth)
	b = putU16(putU32(b, w.replay.lastOrder), w.replay.placeStep)
	return append(b, byte(w.replay.placeKind), byte(w.replay.marks))
}

func (workflowRow) read(r *reader) workflowRow {
	w := workflowRow{
		current: op.Sequence(r.u64()), valueBytes: r.u32(), children: r.u32(), user: r.u32(), sweepAt: r.u32(),
		steps: r.u16(), taken: r.u16(), waitsFor: r.u16(), depth: r.u8(), state: WorkflowState(r.u8()),
	}
	if w.state&rowIsOfEighth != 0 {
		w.state &^= rowIsOfEighth
		w.replay = replayState{r.u32(), r.u16(), placeKind(r.u8()), replayMarks(r.u8())}
	}
	return w
}

func (s sequenceRow) append(b []byte) []byte { return putU64(b, uint64(s.seq)) }

func (sequenceRow) read(r *reader) sequenceRow { return sequenceRow{op.Sequence(r.u64())} }

// stepIsLong is set in the kind of a row that ends with its size and its marks.
// Since version 7.
const stepIsLong = 0x80

func (s step) append(b []byte) []byte {
	b = putU64(putU64(b, s.name), s.detail)
	b = putU64(putU64(b, uint64(s.record)), uint64(s.at))
	b = putU16(b, s.number)
	kindAt := len(b)
	b = append(b, byte(s.kind), byte(s.state))
	if s.size != 0 || s.marks != 0 {
		b[kindAt] |= stepIsLong
		b = append(putU16(b, s.size), byte(s.marks))
	}
	if s.order != 0 || s.durationMillis != 0 {
		b[kindAt] |= rowIsOfEighth
		b = putU32(putU32(b, s.order), s.durationMillis)
	}
	return b
}

func (step) read(r *reader) step {
	s := step{
		name: r.u64(), detail: r.u64(), record: op.Sequence(r.u64()), at: retryTime(r.u64()), number: r.u16(),
		kind: StepKind(r.u8()), state: StepState(r.u8()),
	}
	if s.kind&stepIsLong != 0 {
		s.kind &^= stepIsLong
		s.size, s.marks = r.u16(), stepMarks(r.u8())
	}
	if s.kind&rowIsOfEighth != 0 {
		s.kind &^= rowIsOfEighth
		s.order, s.durationMillis = r.u32(), r.u32()
	}
	return s
}

func (s childSet) append(b []byte) []byte {
	b = putU32(putU32(putU64(b, uint64(s.markRecord)), s.spawned), s.marked)
	b = putBool(putU32(putU32(putU32(b, s.done), s.failed), s.expiresAt), s.skipsFailed)
	if s.startOrder == 0 && s.cancelOrder == 0 {
		return b
	}
	b[len(b)-1] |= rowIsOfEighth
	return putU32(putU32(b, s.startOrder), s.cancelOrder)
}

func (childSet) read(r *reader) childSet {
	s := childSet{
		markRecord: op.Sequence(r.u64()), spawned: r.u32(), marked: r.u32(), done: r.u32(), failed: r.u32(),
		expiresAt: r.u32(),
	}
	flags := r.u8()
	s.skipsFailed = flags&^rowIsOfEighth == 1
	if flags&rowIsOfEighth != 0 {
		s.startOrder, s.cancelOrder = r.u32(), r.u32()
	}
	return s
}

func (c child) append(b []byte) []byte {
	b = putU64(putU64(b, uint64(c.seq)), uint64(c.record))
	return putBool(append(putU32(b, uint32(c.lane)), byte(c.state), byte(c.reason)), c.expires)
}

func (child) read(r *reader) child {
	return child{op.Sequence(r.u64()), op.Sequence(r.u64()), laneID(r.u32()), wire.JobState(r.u8()), wire.JobReason(r.u8()), r.u8() == 1}
}

func (l link) append(b []byte) []byte { return putPair(putU64(b, uint64(l.first)), l.firstChild) }

func (link) read(r *reader) link { return link{op.Sequence(r.u64()), keyValue{r.u64(), r.u64()}} }

func (p progress) append(b []byte) []byte { return putU16(putU32(b, p.index), p.step) }

func (progress) read(r *reader) progress { return progress{r.u32(), r.u16()} }

func (s stamp) append(b []byte) []byte {
	return putU64(putU64(putU64(b, s.cluster), s.wall), uint64(s.at))
}

func (stamp) read(r *reader) stamp { return stamp{r.u64(), r.u64(), retryTime(r.u64())} }

func (e era) append(b []byte) []byte { return putU64(b, e.cluster) }

func (era) read(r *reader) era { return era{r.u64()} }

func (n workflowNote) append(b []byte) []byte { return append(putU64(b, n.name), byte(n.flags)) }

func (workflowNote) read(r *reader) workflowNote { return workflowNote{r.u64(), workflowFlag(r.u8())} }

func (id toldID) append(b []byte) []byte {
	return putU64(putU16(putU64(b, uint64(id.Tag)), id.Partition), id.Sequence)
}

func (toldID) read(r *reader) toldID {
	return toldID{Tag: wire.JobTag(r.u64()), Partition: r.u16(), Sequence: r.u64()}
}

func (t *workflowTable) freeze() (frozen []frozenTable) {
	for number, rows := range t.stored() {
		if rows.Len() > 0 {
			frozen = append(frozen, rows.freeze(byte(number)))
		}
	}
	return frozen
}

// walkWorkflows encodes the frozen tables, a record for each block.
func (c *checkpoint) walkWorkflows(b []byte, limit int) []byte {
	for len(c.workflows) > 0 && c.visit(b, limit) {
		out, rows, more := c.workflows[0](b)
		b = out
		c.left -= rows
		c.counts[PieceCursor][1]++
		if !more {
			c.workflows = c.workflows[1:]
		}
	}
	return b
}

func (l *loader) workflows(r *reader) error {
	tables, number := workflowsOf(l.m).stored(), int(r.u8())
	if number >= len(tables) {
		return damaged("table %d of workflows", number)
	}
	tables[number].load(r)
	return nil
}

// finishWorkflows derives what is not stored.
func (l *loader) finishWorkflows() {
	t := workflowsOf(l.m)
	for key, lane := range t.lanes.From(keyValue{}) {
		if lane.closed {
			t.closed.Add(key)
		} else if g := l.m.groups.find(lane.group); g != nil {
			t.open[endsKey(g, lane.partition)] = laneID(key.Key)
		}
	}
	for key, row := range t.workflows.From(keyValue{}) {
		t.count(&workflow{refOf(key).jobRef, row}, 1)
	}
	for key := range t.holds.From(keyValue{}) {
		t.heldIn[refOf(key).lane]++
	}
	for key, h := range t.hooks.rows.From(keyValue{}) {
		t.countHook(hookIDOf(key), h, 1)
	}
}

// workflowCheck counts the rows that the workflows lead to.
type workflowCheck struct {
	m     *Machine
	t     *workflowTable
	found rowCounts
}

type rowCounts struct{ firstJobs, onAgendas, steps, sets, children, linked, values, notes, formerNames, toldIDs, holds int }

// checkWorkflows verifies M33.
func (m *Machine) checkWorkflows() error {
	t := workflowsOf(m)
	c, memory := workflowCheck{m: m, t: t}, newWorkflowTable()
	memory.outcomeBytes = t.outcomeBytes // it is only read
	for key, r := range t.workflows.From(keyValue{}) {
		w := workflow{refOf(key).jobRef, r}
		if what := c.workflow(&w); what != "" {
			return fmt.Errorf("machine: M33: workflow %+v: %s", w, what)
		}
		memory.count(&w, 1)
	}

	stored := rowCounts{
		onAgendas: t.urgent.Len() + t.dead.Len() + t.ended.Len() + t.expiring.Len() + t.stopping.Len() + t.kept.Len() + t.inHistory.Len(),
		firstJobs: t.firstJobs.Len(), steps: t.steps.Len(), sets: t.sets.Len(), children: t.children.Len(),
		notes: t.notes.Len(), formerNames: t.byFormerName.Len(), toldIDs: t.toldIDs.Len(), holds: t.holds.Len(),
	}
	for key, l := range t.links.From(keyValue{}) {
		stored.linked += int(refOf(key).seq-l.first) + 1
	}
	for key, first := range t.values.From(keyValue{}) {
		stored.values += int(op.Sequence(key.Value)-first.seq) + 1
	}
	for key := range t.holds.From(keyValue{}) {
		memory.heldIn[refOf(key).lane]++
	}
	countsFit := memory.checked == t.checked && len(memory.heldIn) == len(t.heldIn)
	for id, held := range memory.heldIn { // order-free: all must fit
		countsFit = countsFit && t.heldIn[id] == held
	}
	if !countsFit {
		return fmt.Errorf("machine: M33: %d workflows are checked and %v held, the counts say %d and %v", memory.checked, memory.heldIn, t.checked, t.heldIn)
	}
	if stored != c.found || memory.bytes != t.bytes || memory.bytesInHistory != t.bytesInHistory || len(t.open)+t.closed.Len() != t.lanes.Len() {
		return fmt.Errorf("machine: M33: workflows have %+v and %d bytes, the tables %+v and %d", c.found, memory.bytes, stored, t.bytes)
	}
	return c.hooks()
}

// workflow returns what is wrong with a workflow, or "".
func (c *workflowCheck) workflow(w *workflow) string {
	if found, _ := c.t.find(w.job()); found.id != w.id || !c.fitsJob(w.job(), w.state == WorkflowLiving) {
		return "it does not fit its job"
	}
	if w.current != w.id.seq {
		c.found.firstJobs++
	}
	if note, ok := c.t.notes.Get(w.id.key()); ok {
		c.found.notes++
		if note.name != 0 && w.canGoOn() {
			c.found.formerNames++
		}
	}
	if w.state != WorkflowLiving {
		if _, ok := c.t.agenda(w.state).Get(w.agendaKey()); !ok {
			return "no sweep will come to it"
		}
		c.found.onAgendas++
	}
	if r, _ := c.t.restarts.Get(w.id.key()); !c.keeps(w, r.arguments) {
		return "its arguments are gone"
	}

	before := c.found
	for key, s := range c.t.steps.From(w.id.key()) {
		ref := refOf(key).stepRef
		if ref.jobRef != w.id {
			break
		}
		c.found.steps++
		if ref.step >= w.steps || !c.keeps(w, s.record) || s.kind == StepSet && !c.set(w, ref, &s) {
			return fmt.Sprintf("step %d does not fit its records or its children", ref.step)
		}
	}
	isWhole := c.found.steps-before.steps == int(w.steps) && c.found.children-before.children == int(w.children)
	if !isWhole && w.state != workflowFreeing {
		return "steps or children are missing"
	}

	_, isHeld := c.t.holdOf(w.job())
	if e := c.m.suspendedEntry(w); e != nil && !isHeld && !c.t.isRestarting(w) && !c.isPostponed(e) && !c.waits(w, e) {
		return "it is suspended, and waits for nothing"
	}
	return cmp.Or(c.replay(w), c.hold(w))
}

// isPostponed reports whether a suspended job has woken, and found no worker.
func (c *workflowCheck) isPostponed(e *ledgerEntry) bool {
	return c.m.groups.find(e.group).shared.queueIndex(e.partition).note(noteDeclines, e.seq) > 0
}

// waits reports whether none of the steps of a suspended job can go on.
func (c *workflowCheck) waits(w *workflow, e *ledgerEntry) bool {
	for index, s := range c.t.stepsOf(w) {
		if c.t.awaits(w, index) && c.m.canGoOn(w, &numberedStep{index, s}) {
			return false
		}
	}
	next, _ := c.t.steps.Get(stepRef{w.id, w.waitsFor}.key())
	return next.state == StepWaiting && next.at == e.retryAt()
}

// set reports whether a set fits its children.
func (c *workflowCheck) set(w *workflow, ref stepRef, s *step) bool {
	set, _ := c.t.sets.Get(ref.key())
	c.found.sets++
	if _, ok := c.t.expiring.Get(set.expiryKey(ref)); ok {
		c.found.onAgendas++
	}
	counted := set
	counted.spawned, counted.done, counted.failed = 0, 0, 0
	for key, child := range c.t.children.From(ref.key()) {
		if refOf(key).stepRef != ref {
			break
		}
		if !c.child(refOf(key), child) || !c.keeps(w, child.record) {
			return false
		}
		counted.spawned++
		if child.state == wire.JobDone {
			counted.done++
		} else if child.state != childLiving {
			counted.failed++
		}
	}
	return c.keeps(w, set.markRecord) && (counted == set || w.state == workflowFreeing) && (s.state < StepDone || set.living() == 0)
}

// child reports whether a child fits its job.
func (c *workflowCheck) child(ref childRef, x child) bool {
	c.found.children++
	if _, ok := c.t.toldIDs.Get(ref.key()); ok {
		c.found.toldIDs++
	}
	if x.lane == 0 {
		return x.state != childLiving
	}
	c.found.linked++
	as, ok := c.t.childOf(x.job())
	return ok && as == ref && c.fitsJob(x.job(), x.state == childLiving)
}

// fitsJob reports whether a job lives or not, as a row says.
func (c *workflowCheck) fitsJob(job jobRef, living bool) bool {
	g, p := c.m.partitionOfLane(job.lane)
	if g == nil {
		return c.t.closed.Has(job.lane.key())
	}
	return c.m.View().Settled(g.id, p, job.seq) != living
}

// keeps reports whether a record of a workflow is safe from retention. seq may
// be 0.
func (c *workflowCheck) keeps(w *workflow, seq op.Sequence) bool {
	if seq == 0 {
		return true
	}
	c.found.values++
	v, l := c.m.View(), c.t.lane(w.id.lane)
	live, ok := v.NextLiveValues(l.topic, seq)
	return l.closed || ok && live.First <= seq && v.NextKept(l.topic, op.StepsPartition, seq) == seq
}
