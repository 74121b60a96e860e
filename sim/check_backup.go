package sim

import (
	"bytes"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/node"
	"github.com/mortarmq/mortarmq/node/catchup"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/format/verify"
	"github.com/mortarmq/mortarmq/node/machine/workflows"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/query"
	"github.com/mortarmq/mortarmq/node/query/inspect"
	"github.com/mortarmq/mortarmq/node/query/operator"
	"github.com/mortarmq/mortarmq/node/store"
	"github.com/mortarmq/mortarmq/sim/internal/stage"
	"github.com/mortarmq/mortarmq/sim/internal/waiver"
	"github.com/mortarmq/mortarmq/sim/plan"
	"github.com/mortarmq/mortarmq/sim/prng"
	"github.com/mortarmq/mortarmq/sim/simdisk"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

const (
	backupAttempts = 10
	backupMax      = 5 * clock.Minute // time limit for a backup to end after the fault phase
	// pinLasts is the longest time for which a node keeps a checkpoint's files
	// pinned for a backup that has stopped reading them.
	pinLasts      = 31 * clock.Second
	backupDigests = 16
)

// The ways in which a backup may end without being complete.
var (
	errVanished = errors.New("its program dies")
	errCutOff   = errors.New("it is cut off")
)

// backups holds every backup that a run has started.
type backups struct {
	blindCheck
	runs []*backupRun
}

// backupRun sends a node the queries that `mortarmq backup` sends through the
// admin port. catchup.Walk blocks, so the backup runs as a coroutine. Timers of
// the simulation resume it, so it never runs concurrently with the simulation.
type backupRun struct {
	w                          *world
	event                      *plan.Event
	node                       *simNode
	incarnation, term, reloads int // of the node, when the backup began
	began                      clock.Instant
	applied                    op.Number         // the node's last applied op when the backup began
	digests                    map[op.Number]any // by op number: the digest of the node's state after each later op

	resume, stop func()
	yield        func(struct{}) bool
	query        uint64 // the pending query; 0 once it is answered
	answer       query.Reply
	done         bool

	pin       uint64
	offer     format.Superblock
	reads     int64
	pinEndsAt clock.Instant // node uptime at which an abandoned pin must have expired, or 0
}

func startBackup(w *world, e *plan.Event) {
	n := w.leader
	if !w.Ready || !n.serving() {
		return
	}
	b := &backupRun{w: w, event: e, node: n, incarnation: n.incarnation, term: n.term, reloads: n.process.Reloads(),
		began: w.Now, applied: n.applied, digests: map[op.Number]any{}}
	next, stop := iter.Pull(b.run)
	b.resume, b.stop = func() { next() }, stop
	w.backups.runs = append(w.backups.runs, b)
	b.resume()
}

// stop ends the coroutines of all backups.
func (bs *backups) stop() {
	for _, b := range bs.runs {
		b.stop()
	}
}

// answered gives an answer to the backup that waits for it.
func (bs *backups) answered(_ *simNode, a *query.Reply) {
	for _, b := range bs.runs {
		if b.query == a.ID {
			b.query, b.answer = 0, *a
		}
	}
}

// afterTurn records a digest of each state of the node that a starting backup
// may get as its checkpoint. The restored state is later compared with the
// digest.
func (bs *backups) afterTurn(n *simNode) {
	for _, b := range bs.runs {
		if b.node != n || b.done || b.pin != 0 || len(b.digests) == backupDigests || !b.nodeLives() || !n.serving() {
			continue
		}
		if m := n.process.Machine(); n.applied == n.process.Applied() && b.digests[n.applied] == nil {
			b.digests[n.applied] = m.Digest()
		}
	}
}

func (b *backupRun) nodeLives() bool {
	return b.node.process != nil && b.node.incarnation == b.incarnation
}

// over reports whether the backup has ended. If the backup has left files
// pinned on the node, over also waits for the time by which that pin must have
// expired.
func (b *backupRun) over() bool {
	return b.done && (!b.nodeLives() || b.node.uptime() >= b.pinEndsAt)
}

// sleep waits for d, and reports whether the backup can continue.
func (b *backupRun) sleep(d clock.Duration) bool {
	b.w.After(d, b.resume)
	return b.yield(struct{}{}) && b.nodeLives()
}

// ask sends a query to the node and waits for the response. If the node rejects
// the query, the error normally wraps errCutOff, which is a permitted way for a
// backup to end. It does not if the node calls the query malformed or reports a
// missing file.
func (b *backupRun) ask(q query.Query) error {
	if !b.sleep(0) {
		return errCutOff
	}
	b.query = b.node.query(q)
	for d := clock.Millisecond / 2; b.query != 0; d = min(2*d, 100*clock.Millisecond) {
		if !b.sleep(d) {
			return errCutOff
		}
	}
	a := &b.answer
	b.w.Record("backup answer", stage.Named("code", a.Code, a.Code.String()), stage.Int("read", query.AnswerOf[operator.BackupChunk](a).Read))
	switch {
	case a.Code == wire.CodeOK:
		return nil
	case a.Code == wire.CodeMalformedPayload || strings.HasSuffix(a.Message, disk.ErrNotExist.String()):
		return errors.New(a.Message)
	}
	return fmt.Errorf("%w: %s", errCutOff, a.Message)
}

func (b *backupRun) run(yield func(struct{}) bool) {
	b.yield = yield
	err := catchup.ErrNeedsJournal
	for i := 0; i < backupAttempts && err == catchup.ErrNeedsJournal; i++ {
		err = b.attempt()
		b.w.Trace("backup as of op %d ends after %d reads: %v", b.offer.CheckpointOp, b.reads, err)
		if err == errVanished || b.pin != 0 && b.ask(query.New(operator.EndBackup{ID: b.pin})) != nil {
			b.pinEndsAt = b.node.uptime().Add(pinLasts)
		}
	}
	b.done = true
}

// attempt makes one attempt at the backup: it copies the files of one
// checkpoint, and verifies them.
func (b *backupRun) attempt() (err error) {
	b.pin = 0
	for _, q := range [...]query.Query{query.New(operator.Barrier{}), query.New(operator.BeginBackup{})} {
		if err := b.ask(q); err != nil {
			return err
		}
	}
	begun := query.AnswerOf[api.Backup](&b.answer)
	b.pin = uint64(begun.ID)
	to, chunk := newRestored(b), make([]byte, b.event.Int("chunk"))
	if b.offer, err = format.DecodeSuperblock(begun.Superblock, 0); err == nil {
		err = catchup.Walk(&b.offer, uint64(begun.MetadataFirst), func(f *catchup.File) error { return b.copyFile(to, f, chunk) })
	}
	switch {
	case err == nil:
		if b.overtaken() {
			b.w.Coverage.Reach("sim.backup_overtaken")
		}
		err = to.check()
	case err == errVanished, err == catchup.ErrNeedsJournal, errors.Is(err, errCutOff), b.mayLoseFiles():
		return err
	}
	if err != nil && !b.w.Waived(PropertyBackup, "no backup is wrong", b.w.model.IfLoss()) {
		b.w.Fail(PropertyBackup, "the backup of %s as of op %d: %v", b.node.net.Name(), b.offer.CheckpointOp, err)
	}
	return err
}

func (b *backupRun) copyFile(to *restored, f *catchup.File, chunk []byte) (err error) {
	var data []byte
	for done := false; !done; {
		if !b.w.Quiesced && !b.sleep(b.event.Span("gap")) {
			return errCutOff
		}
		if err := b.ask(query.New(operator.ReadBackup{ID: b.pin, Path: f.Path(), Offset: int64(len(data)), Into: chunk})); err != nil {
			return err
		}
		if b.reads++; b.reads == b.event.Int("vanish") {
			return errVanished
		}
		got := query.AnswerOf[operator.BackupChunk](&b.answer)
		read := chunk[:got.Read]
		data = append(data, read...)
		if done, err = f.Feed(read, got.Size); err != nil {
			return fmt.Errorf("%s at offset %d: %w", f.Path(), f.Checked(), err)
		}
	}
	err = to.restore(f.Path(), data[:f.Checked()])
	if name, index := f.Index(); index != nil && err == nil {
		err = to.restore(name, index)
	}
	return err
}

// mayLoseFiles reports whether the backup may find files missing although it
// has pinned them. A pin does not protect against damage, a full disk, or the
// end of the node's leadership, after which its files may be replaced.
func (b *backupRun) mayLoseFiles() bool {
	w, n := b.w, b.node
	return w.Waived(PropertyBackup, "a backup misses no file", w.model.ifSpoiled(n),
		waiver.When(n.health.Last(stage.LowSpace) > 0, "the disk was nearly full"),
		waiver.When(!n.serving() || n.term != b.term, "the node leads no more"),
		waiver.When(len(w.rot) > 0, "a bit of a segment has flipped"),
	)
}

// overtaken reports whether the node has a later checkpoint than the backup's.
func (b *backupRun) overtaken() bool {
	own := b.offer.CheckpointOp
	return b.node.disk.Size(format.CursorCheckpointName(own)) >= 0 && slices.ContainsFunc(b.node.files(format.CheckpointsDir), func(path string) bool {
		var other op.Number
		_, err := fmt.Sscanf(path, format.CheckpointsDir+"/cursor-%d", &other)
		return err == nil && other > own
	})
}

// awaitBackups waits until all backups have ended, and no node still keeps a
// checkpoint for a backup. It returns false if the run has ended.
func awaitBackups(w *world) bool {
	for _, b := range w.backups.runs {
		if !w.runUntil(w.Now.Add(backupMax), b.over) {
			w.failStuck("a backup gets no answer")
			return false
		}
	}
	end := w.Now.Add(clock.Minute) // a node that fetches the leader's files may pin the same checkpoint
	for _, b := range w.backups.runs {
		for !w.Stopped && b.nodeLives() && b.node.process.Reloads() == b.reloads && b.overtaken() {
			if w.Waived(PropertyBackup, "the pin of a backup ends", w.model.ifSpoiled(b.node)) {
				break
			}
			if w.Now > end {
				w.Fail(PropertyBackup, "%s keeps the checkpoint of op %d for a backup that has ended", b.node.net.Name(), b.offer.CheckpointOp)
			}
			w.runUntil(w.Now.Add(200*clock.Millisecond), func() bool { return false })
		}
		if b.pinEndsAt != 0 && b.nodeLives() && b.node.disk.Size(format.CursorCheckpointName(b.offer.CheckpointOp)) < 0 {
			w.Coverage.Reach("sim.backup_pin_expired")
		}
	}
	return !w.Stopped
}

// restored is a fault-free disk that receives the files of a backup, and a
// single node that runs on that disk. Both use their own clock, and the rest of
// the simulation is paused while they run.
type restored struct {
	of      *backupRun // the source of the files; nil if the disk is a copy of a node's directory
	disk    *simdisk.Disk
	cluster [16]byte
	process *node.Node
	now     clock.Reading
	out     node.Effects
	history otherHistory
	note    format.RestoreNote
}

// logPosition is the position of a message in a log.
type logPosition struct {
	partition checker.Partition
	sequence  uint64
}

func newRestored(b *backupRun) *restored {
	r := &restored{of: b, cluster: b.w.ClusterID, disk: simdisk.New(simdisk.Options{Capacity: 4 * largeDisk}), now: clock.Reading{Wall: 1}}
	if b.event.On("new_cluster") {
		prng.New(b.event.Seed).Fill(r.cluster[:])
	}
	return r
}

// fileBytes implements format.Rewritable.
type fileBytes []byte

func (f fileBytes) ReadAt(b []byte, at int64) (int, error)  { return bytes.NewReader(f).ReadAt(b, at) }
func (f fileBytes) WriteAt(b []byte, at int64) (int, error) { return copy(f[at:], b), nil }

// restore writes one file of the backup to the disk, after setting its cluster
// id to r.cluster.
func (r *restored) restore(name string, data []byte) error {
	err := format.SetCluster(fileBytes(data), r.cluster)
	r.write(name, data)
	return err
}

func (r *restored) execute(reqs ...disk.Request) {
	for r.disk.Submit(reqs); !r.disk.Idle(); r.disk.Poll(nil) {
		r.now.Mono = r.disk.NextDeadline()
		r.disk.Advance(r.now.Mono)
	}
}

// makeDirs makes the directories of a path, up to its last slash.
func (r *restored) makeDirs(path string) {
	for i, c := range path {
		if c == '/' {
			r.execute(disk.Request{Kind: disk.KindMkdir, Path: path[:i]})
		}
	}
}

func (r *restored) write(name string, data []byte) {
	r.makeDirs(name)
	r.execute(disk.Request{Kind: disk.KindOpen, Flags: disk.FlagCreate, Path: name},
		disk.Request{Kind: disk.KindWrite, Buf: data}, disk.Request{Kind: disk.KindClose})
}

// start finishes the directory as `mortarmq restore` does, verifies it,
// and runs the node until it has recovered.
func (r *restored) start() error {
	sb, slots, journalBytes := r.of.offer, make([]byte, format.SuperblockSize), r.of.w.Plan.Knob("journal_file_bytes")
	sb.NodeID, sb.Clustered, sb.Learner, sb.Lineage, sb.JournalFirst, sb.JournalCurrent = 1, false, false, format.Lineage{}, 1, 0
	if r.of.event.On("new_cluster") {
		sb.ClusterID, r.now.Wall = r.cluster, r.of.w.wallMax+clock.WallMillis(aeon.Millis())
	}
	r.note, sb.Origin = r.of.offer.RestoreNote(), 0
	sb.Put(slots, 0)
	sb.Put(slots[format.SuperblockSlotSize:], 1)
	r.makeDirs(format.TopicsDir + "/")
	r.write(format.JournalName(1), nil)
	r.write(format.SuperblockName, slots)
	for _, f := range verify.Verify(offlineFS{r.disk}, verify.Options{JournalFileBytes: journalBytes}).Findings {
		if f.Level == verify.Damage {
			return fmt.Errorf("it does not verify: %s", f.String())
		}
	}
	return r.run(r.of.w, store.Options{NodeID: 1})
}

// run starts a node on the disk, and runs it until it has recovered.
func (r *restored) run(w *world, o store.Options) (err error) {
	o.JournalFileBytes, o.EraseWithin = w.Plan.Knob("journal_file_bytes"), clock.Hour
	r.history = otherHistory{w: w, node: r}
	// Without these keys, the node would keep the history of the run.
	noHistory := op.Overrides("").With(op.SettingHistory, 0).With(op.SettingHistorySteps, 0)
	r.process, err = node.New(node.Config{NewClusterID: w.ClusterID, Store: o, Retention: noHistory, Restored: r.note, OnApplied: r.history.opApplied})
	if err != nil {
		return err
	}
	withLimits(w.Plan, r.process.Machine())
	return r.until(r.process.Following)
}

// ask sends q to the node, and runs the node until r.out has the response.
func (r *restored) ask(q query.Query) error {
	q.ID = 1
	return r.until(func() bool { return len(r.out.Answers) > 0 }, node.Input{Kind: node.InputQuery, Query: q})
}

// until runs turns of the node until done returns true. The first turn receives
// the inputs in. It returns an error if the node exits or is stuck.
func (r *restored) until(done func() bool, in ...node.Input) error {
	for end := r.now.Mono.Add(readMax); r.now.Mono < end; in = in[:0] {
		r.disk.Advance(r.now.Mono)
		for _, c := range r.disk.Poll(nil) {
			in = append(in, node.Input{Kind: node.InputDisk, Disk: c})
		}
		r.out.Reset()
		r.process.Turn(r.now, in, &r.out)
		r.disk.Submit(r.out.Disk)
		if r.out.Exit != nil {
			return fmt.Errorf("a node on it ends: %s", r.out.Exit.Reason)
		}
		if done() {
			return nil
		}
		r.now.Mono = max(r.now.Mono.Add(10*clock.Microsecond), min(r.out.Deadline, r.disk.NextDeadline()))
	}
	return errors.New("a node on it is stuck")
}

// check checks that the backup is complete, and contains everything that was
// acknowledged before it began.
func (r *restored) check() error {
	b, w := r.of, r.of.w
	if b.offer.CheckpointOp < b.applied {
		return fmt.Errorf("op %d was answered before it began", b.applied)
	}
	if found := findMarker(r.disk, w.actors.ErasedBefore(b.began)); found != "" {
		return errors.New("it has " + found)
	}
	if err := r.start(); err != nil {
		return err
	}
	if was, is := b.digests[b.offer.CheckpointOp], r.process.Machine().Digest(); was == is {
		w.Coverage.Reach("sim.backup_state_compared")
	} else if was != nil {
		return fmt.Errorf("its state is %x, and the node's was %x", is, was)
	}
	wanted, err := r.acknowledged()
	if err == nil {
		err = r.until(r.process.Serving)
	}
	for i := 0; i < len(w.Plan.Topics) && err == nil; i++ {
		err = r.compare(i, wanted)
	}
	if err == nil {
		err = r.history.goOn()
	}
	if err == nil && b.event.On("new_cluster") {
		err = r.checkWorkflows()
	}
	if err == nil && b.event.On("new_cluster") {
		err = r.empty()
	}
	return err
}

// checkWorkflows looks up the unfinished workflows of a restored backup by
// their original ids. The backup is restored so much later that all their
// deadlines must have passed.
func (r *restored) checkWorkflows() error {
	v := r.process.Machine().View()
	for _, j := range r.history.jobs {
		t, _ := v.Topic(j.topic)
		g, _ := v.DefaultGroup(t.Name)
		flow, _ := v.Workflows().Workflow(op.Origin{Group: g.ID, Partition: op.PartitionID(j.id.Partition), Sequence: op.Sequence(j.id.Sequence)})
		if flow.Steps == 0 || flow.State != workflows.WorkflowLiving || v.JobTag(t.ID, wire.ClusterTag(r.of.w.ClusterID)) != j.tag {
			continue
		}
		r.of.w.Coverage.Reach("sim.workflow_restored")
		if err := r.ask(query.New(inspect.LookUpJob{In: inspect.In{Topic: t.Name}, ID: j.id})); err != nil {
			return err
		}
		a := &r.out.Answers[0]
		if told := query.AnswerOf[inspect.JobInfo](a); a.Code != wire.CodeOK || told.ID != j.id || told.WaitsFor != nil && told.WaitsFor.Until != "" {
			return fmt.Errorf("the workflow %v has lost its id, or sleeps past its deadline: %s%+v", j.id, a.Message, told)
		}
	}
	return nil
}

// acknowledged returns the payloads of the publishes that were acknowledged
// before the backup began. It returns an error if a restored partition lacks
// one of their sequences.
func (r *restored) acknowledged() (map[logPosition]uint64, error) {
	w, v, wanted := r.of.w, r.process.Machine().View(), map[logPosition]uint64{}
	for i := range w.Rec.History.Publishes {
		p := &w.Rec.History.Publishes[i]
		t, part, seq := op.TopicID(p.Partition.Topic), op.PartitionID(p.Partition.Partition), op.Sequence(p.Sequence)
		switch {
		case p.Outcome != checker.OK || p.Return > checker.Time(r.of.began) || !w.IsPlanned(t):
		case w.Waived(PropertyBackup, "a backup has what was acknowledged", w.model.ifRolledBack()): // the node may have lost it
		case seq > v.LastSeq(t, part), seq < v.Retention().NextKept(t, part, seq) && (w.retained == nil || !w.retained.log(t, part).isGone(seq)):
			return nil, fmt.Errorf("it lacks sequence %d of %v, which was acknowledged before it began", seq, p.Partition)
		default:
			wanted[logPosition{partition: p.Partition, sequence: p.Sequence}] = p.Payload
		}
	}
	return wanted, nil
}

// compare reads the plan's topic with the given index to its end, and compares
// the records with wanted. Retention keeps running on the restored node during
// the read.
func (r *restored) compare(topic int, wanted map[logPosition]uint64) error {
	w := r.of.w
	t, id := w.Plan.Topics[topic], w.TopicIDs[topic]
	from := slices.Repeat([]uint64{1}, t.Partitions)
	for p := range from {
		for from[p] <= uint64(r.process.Machine().View().LastSeq(op.TopicID(id), op.PartitionID(p))) {
			q := query.New(inspect.ReadTail{Topic: t.Name, From: slices.Clone(from), Max: 1000})
			if err := r.ask(q); err != nil {
				return err
			}
			reply := &r.out.Answers[0]
			a := query.AnswerOf[inspect.Tail](reply)
			if reply.Code != wire.CodeOK || slices.Equal(from, a.Next) {
				return fmt.Errorf("%s cannot be read from %d on: %v %s", t.Name, from, reply.Code, reply.Message)
			}
			for i := range a.Records {
				rec := &a.Records[i]
				key := logPosition{partition: stage.Partition(id, uint16(a.Partitions[i])), sequence: uint64(rec.Sequence)}
				if payload, ok := wanted[key]; ok && payload != stage.Identity(rec.Key, rec.Value) {
					return fmt.Errorf("it has another message as sequence %d of %v", key.sequence, key.partition)
				} else if ok {
					w.Coverage.Reach("sim.backup_record_compared")
				}
			}
			copy(from, a.Next)
		}
	}
	return nil
}
