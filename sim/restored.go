package sim

import (
	"errors"
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/node"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/format/verify"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/store"
	"github.com/mortarmq/mortarmq/sim/internal/stage"
	"github.com/mortarmq/mortarmq/sim/simdisk"
	"github.com/mortarmq/mortarmq/wire"
)

// restored is a fault-free disk that receives the files of a backup, and a
// single node that runs on it. They have their own clock, and the world is
// paused meanwhile.
type restored struct {
	of      *backupRun
	disk    *simdisk.Disk
	process *node.Node
	now     clock.Reading
	out     node.Effects
}

// logPosition is the position of a message in a log.
type logPosition struct {
	partition checker.Partition
	sequence  uint64
}

func newRestored(b *backupRun) *restored {
	return &restored{of: b, disk: simdisk.New(simdisk.Options{Capacity: 4 * largeDisk}), now: clock.Reading{Wall: 1}}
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

// start finishes the directory as `mortarmq restore --same-cluster` does,
// verifies it, and runs the node until it has recovered.
func (r *restored) start() (err error) {
	sb, slots, journalBytes := r.of.offer, make([]byte, format.SuperblockSize), r.of.w.Plan.Knob("journal_file_bytes")
	sb.NodeID, sb.Clustered, sb.Learner, sb.Lineage, sb.JournalFirst, sb.JournalCurrent = 1, false, false, format.Lineage{}, 1, 0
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
	if r.process, err = node.New(node.Config{NewClusterID: sb.ClusterID, Store: store.Options{NodeID: 1, JournalFileBytes: journalBytes}}); err != nil {
		return err
	}
	return r.until(r.process.Following)
}

// until runs turns of the node until done reports true. The first turn gets the
// inputs.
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

// check checks that the backup is whole, and has all that was acknowledged when
// it began.
func (r *restored) check() error {
	b, w := r.of, r.of.w
	if b.offer.CheckpointOp < b.applied {
		return fmt.Errorf("op %d was answered before it began", b.applied)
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
	return err
}

// acknowledged returns the payloads that the backup must have, and
// checks that its partitions span them.
func (r *restored) acknowledged() (map[logPosition]uint64, error) {
	w, v, wanted := r.of.w, r.process.Machine().View(), map[logPosition]uint64{}
	for i := range w.Rec.History.Publishes {
		p := &w.Rec.History.Publishes[i]
		t, part, seq := op.TopicID(p.Partition.Topic), op.PartitionID(p.Partition.Partition), op.Sequence(p.Sequence)
		switch {
		case p.Outcome != checker.OK || p.Return > checker.Time(r.of.began) || !w.IsPlanned(t):
		case w.Waived(PropertyBackup, "a backup has what was acknowledged", w.model.ifBeyondAlone()): // the node may have lost it
		case seq > v.LastSeq(t, part), seq < v.NextKept(t, part, seq) && (w.retained == nil || !w.retained.log(t, part).isGone(seq)):
			return nil, fmt.Errorf("it lacks sequence %d of %v, which was acknowledged before it began", seq, p.Partition)
		default:
			wanted[logPosition{partition: p.Partition, sequence: p.Sequence}] = p.Payload
		}
	}
	return wanted, nil
}

// compare reads a topic of the plan to its end. Its own retention goes on
// meanwhile.
func (r *restored) compare(topic int, wanted map[logPosition]uint64) error {
	w := r.of.w
	t, id := w.Plan.Topics[topic], w.TopicIDs[topic]
	from := slices.Repeat([]uint64{1}, t.Partitions)
	for p := range from {
		for from[p] <= uint64(r.process.Machine().View().LastSeq(op.TopicID(id), op.PartitionID(p))) {
			q := inspect.Query{ID: 1, Kind: inspect.QueryTail, Topic: t.Name, From: slices.Clone(from), Max: 1000}
			if err := r.until(func() bool { return len(r.out.Answers) > 0 }, node.Input{Kind: node.InputQuery, Query: q}); err != nil {
				return err
			}
			a := &r.out.Answers[0]
			if a.Code != wire.CodeOK || slices.Equal(from, a.Next) {
				return fmt.Errorf("%s cannot be read from %d on: %v %s", t.Name, from, a.Code, a.Message)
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
