package sim

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/store"
	"github.com/mortarmq/mortarmq/sim/internal/waiver"
	"github.com/mortarmq/mortarmq/sim/plan"
	"github.com/mortarmq/mortarmq/sim/simdisk"
	"github.com/mortarmq/mortarmq/wire"
)

// jobIDs checks that no id names two jobs, in the history of the run and in all
// that restores begin beside it. It also checks the ids that clients and
// operators are told.
type jobIDs struct {
	blindCheck
	byID  map[wire.JobID]*storedJob
	ofRun []*storedJob // the jobs that the nodes of the run have stored

	byPlace   map[wire.JobID]wire.JobID // the ids of those, by withoutSalt
	forgotten map[wire.JobID]bool       // likewise: they have other ids now
}

// storedJob is a job, as it was when it got its id.
type storedJob struct {
	id         wire.JobID
	topic      op.TopicID
	tag        wire.JobTag // of the topic
	entry      op.Header   // tells it from other jobs at its place
	version    uint8       // of the log
	sharesSalt bool        // with an earlier epoch, because its partition has max_salts
}

func (c *jobIDs) opApplied(n *simNode, h *op.Header, _ *op.Op, res *machine.Result) {
	v := n.process.Machine().View()
	j, isNew := c.add(n.w, n.w.ClusterID, v, h, &res.Append)
	if isNew {
		c.ofRun = append(c.ofRun, j)
	}
	if j != nil {
		c.byPlace[withoutSalt(j.id)] = j.id
		c.dropForgotten(n.w, v, j)
	}
}

// dropForgotten stops judging the jobs before j whose salts are forgotten.
// Their records must be gone.
func (c *jobIDs) dropForgotten(w *world, v machine.View, j *storedJob) {
	p, place := op.PartitionID(j.id.Partition), withoutSalt(j.id)
	for place.Sequence = j.lastUnsalted(v); place.Sequence > 0 && !c.forgotten[place]; place.Sequence-- {
		w.Coverage.Reach("sim.salt_forgotten")
		if op.Sequence(place.Sequence) >= v.FirstSeq(j.topic, p) {
			w.Fail(PropertyJobID, "job %v is stored, and its salt is forgotten", c.byPlace[place])
		}
		c.forgotten[place] = true
	}
}

// lastUnsalted returns the last job of j's partition whose salt is forgotten.
func (j *storedJob) lastUnsalted(v machine.View) uint64 {
	if known := v.Salts(j.topic).Of(op.PartitionID(j.id.Partition)); known.HasForgotten {
		return uint64(known.Salts[0].First - 1)
	}
	return 0
}

// withoutSalt keeps the parts of an id that name topic, partition and sequence.
func withoutSalt(id wire.JobID) wire.JobID {
	id.Tag >>= 32
	return id
}

// checkTold compares an id with the one that its job got when it was stored. A
// record from before its topic's first shared group got none.
func (c *jobIDs) checkTold(w *world, where string, id wire.JobID) {
	want, isKnown := c.byPlace[withoutSalt(id)]
	forgotten := waiver.When(c.forgotten[withoutSalt(id)], "old salts are forgotten")
	if isKnown && !w.Waived(PropertyJobID, "a job has one id in all answers", w.model.IfLoss(), w.model.ifRolledBack(), forgotten) && id != want {
		w.Fail(PropertyJobID, "job %v has the id %v in %s", want, id, where)
	}
}

func (c *jobIDs) frameSent(n *simNode, _ net.ConnID, f wire.Frame) {
	if f.Op != wire.OpMsg || !wire.IsSharedMsg(f.Payload) {
		return
	}
	var m wire.Msg
	if m.Decode(f.Payload) == nil {
		c.checkTold(n.w, "a delivery", wire.JobID{Tag: m.JobTag, Partition: m.Partition, Sequence: m.Sequence})
		c.checkTold(n.w, "a delivery of its workflow", wire.JobID{Tag: m.WorkflowTag, Partition: m.Partition, Sequence: m.Workflow})
	}
}

func (c *jobIDs) answered(n *simNode, a *inspect.Answer) {
	const where = "the answer to an operator"
	for i := range a.Jobs {
		j := &a.Jobs[i]
		c.checkTold(n.w, where, j.ID)
		c.checkTold(n.w, where, j.SuccessorID)
		c.checkTold(n.w, where, j.Replacement())
		related := []string{j.Workflow, j.Current}
		if j.Parent != nil {
			related = append(related, j.Parent.Job)
		}
		for _, hook := range j.Hooks {
			related = append(related, hook.Job)
		}
		for _, text := range related {
			if text != "" {
				id, _ := wire.ParseJobID(text)
				c.checkTold(n.w, where, id)
			}
		}
	}
}

// add checks the id of an appended record. It returns nil if that is no job.
func (c *jobIDs) add(w *world, cluster [16]byte, v machine.View, h *op.Header, a *machine.Append) (j *storedJob, isNew bool) {
	tag := v.JobTag(a.Topic, wire.ClusterTag(cluster))
	if !a.Present || tag == 0 || a.Partition >= op.ResultsPartition {
		return nil, false
	}
	j = &storedJob{v.JobID(tag, a.Topic, a.Partition, a.Sequence), a.Topic, tag, *h, v.Settings().Version, false}
	if salts := v.Salts(a.Topic).Of(a.Partition).Salts; len(salts) == int(w.Plan.Knob("max_salts")) && salts[len(salts)-1].Epoch != h.Epoch {
		w.Coverage.Reach("sim.salts_full")
		j.sharesSalt = true
	}
	other := c.byID[j.id]
	if other == nil {
		if c.byID == nil {
			c.byID, c.byPlace, c.forgotten = map[wire.JobID]*storedJob{}, map[wire.JobID]wire.JobID{}, map[wire.JobID]bool{}
		}
		c.byID[j.id] = j
		return j, true
	}
	// Older formats do not promise this.
	if other.entry != j.entry && max(other.version, j.version) >= feature.JobSalts && !j.sharesSalt && !other.sharesSalt {
		w.Fail(PropertyJobID, "%v names a job of entry %d in epoch %d, and another of entry %d in epoch %d",
			j.id, other.entry.Number, other.entry.Epoch, h.Number, h.Epoch)
	}
	return j, false
}

// otherHistory follows the jobs of a restored node.
type otherHistory struct {
	w       *world
	node    *restored
	started bool
	jobs    []*storedJob // those that it must have
}

func (o *otherHistory) opApplied(h *op.Header, _ *op.Op, res *machine.Result) {
	if !o.started {
		// Its checkpoint has all that comes before the first entry.
		o.started = true
		for _, j := range o.w.jobIDs.ofRun {
			if j.entry.Number < h.Number {
				o.jobs = append(o.jobs, j)
			}
		}
	}
	if j, _ := o.w.jobIDs.add(o.w, o.node.cluster, o.node.process.Machine().View(), h, &res.Append); j != nil {
		o.jobs = append(o.jobs, j)
	}
}

// goOn gives each queue of the serving node a new job, and checks that the
// surviving jobs have kept their ids.
func (o *otherHistory) goOn() error {
	w, r := o.w, o.node
	v, cluster := r.process.Machine().View(), wire.ClusterTag(w.ClusterID)
	for t, ok := v.NextTopic(0); ok; t, ok = v.NextTopic(t.ID) {
		if v.JobTag(t.ID, cluster) == 0 {
			continue
		}
		q := inspect.Query{Kind: inspect.QueryPublish, Topic: t.Name, Publish: &inspect.Publish{Value: []byte("new")}}
		if err := r.ask(q); err != nil {
			return err
		}
		if r.out.Answers[0].Code == wire.CodeOK {
			w.Coverage.Reach("sim.job_after_restore")
		}
	}
	for _, j := range o.jobs {
		if v.JobTag(j.topic, cluster) != j.tag || j.id.Sequence <= j.lastUnsalted(v) { // it is long gone
			continue
		}
		id := v.JobID(j.tag, j.topic, op.PartitionID(j.id.Partition), op.Sequence(j.id.Sequence))
		if id != j.id && !w.Waived(PropertyJobID, "a job keeps its id", w.model.IfLoss(), w.model.ifRolledBack()) {
			w.Fail(PropertyJobID, "job %v has the id %v after a restore", j.id, id)
			break
		}
	}
	return nil
}

// injectRestore starts a copy of a node's directory as a single node. In a
// cluster that is a shrink, which also commits what the others may overwrite.
func injectRestore(n *simNode, _ *plan.Event) {
	w := n.w
	if n.process == nil || !n.process.Votes() {
		return
	}
	// Only their clocks tell two copies of one state apart. Both are far
	// behind, so that nothing expires.
	r, err := runCopy(n, 1+clock.WallMillis(w.Now.Sub(0).Millis()))
	if err == nil {
		err = r.history.goOn()
	}
	rotten := waiver.When(len(w.rot) > 0, "a bit of a segment has flipped")
	if err != nil && !w.Waived(PropertyBackup, "a copy of a directory runs alone", w.model.ifSpoiled(n), rotten) {
		w.Fail(PropertyBackup, "a copy of the directory of %s: %v", n.net.Name(), err)
	}
}

// runCopy runs a copy of a node's directory until it serves.
func runCopy(n *simNode, wall clock.WallMillis) (*restored, error) {
	r := &restored{disk: n.disk.Clone(), cluster: n.w.ClusterID, now: clock.Reading{Mono: n.w.Now, Wall: wall}}
	r.disk.Crash(simdisk.Kill)
	r.disk.ClearFaults()
	r.disk.SetCapacity(4 * largeDisk)
	r.disk.Restart()
	if err := r.run(n.w, store.Options{NodeID: n.id, Membership: store.MembershipShrink}); err != nil {
		return nil, err
	}
	return r, r.until(r.process.Serving)
}
