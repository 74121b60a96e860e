package workflows

// This file has lanes, and the keys by which rows name jobs and steps.

import (
	"github.com/mortarmq/mortarmq/node/internal/table"
	"github.com/mortarmq/mortarmq/node/op"
)

// lane is a partition of a default group, from its first workflow or child
// until a reset or its deletion closes it. Sequences and ids are used again
// after that, so rows name jobs by lane. Sweeps empty a closed lane.
type lane struct {
	group     op.GroupID
	topic     op.TopicID
	partition op.PartitionID
	closed    bool
	serial    uint64 // of the topic
}

// laneID names a lane. 0 is none.
type laneID uint32

func (id laneID) key() keyValue { return keyValue{Key: uint64(id)} }

// jobRef names a job. The first job of a workflow also names the workflow.
type jobRef struct {
	lane laneID
	seq  op.Sequence
}

// stepRef names a step of a workflow.
type stepRef struct {
	jobRef
	step uint16
}

// childRef names a child in a set.
type childRef struct {
	stepRef
	index uint32
}

// key packs lane, sequence, step and index into 32, 48, 16 and 32 bits.
func (r childRef) key() keyValue {
	return keyValue{uint64(r.lane)<<32 | uint64(r.seq)>>16, uint64(r.seq)<<48 | uint64(r.step)<<32 | uint64(r.index)}
}

func (r stepRef) key() keyValue { return childRef{stepRef: r}.key() }

func (r jobRef) key() keyValue { return stepRef{jobRef: r}.key() }

// refOf is the inverse of the three methods key.
func refOf(k keyValue) childRef {
	job := jobRef{laneID(k.Key >> 32), op.Sequence(k.Key<<16|k.Value>>48) & sequenceMask}
	return childRef{stepRef{job, uint16(k.Value >> 32)}, uint32(k.Value)}
}

// nextJob returns the first job of a lane, from one on, that is a key, or 0.
func nextJob[T table.Row[T]](t *table.Table[T], from jobRef) op.Sequence {
	if r, ok := t.Ceiling(from.key()); ok && refOf(r.Key).lane == from.lane {
		return refOf(r.Key).seq
	}
	return 0
}

func (t *tables) lane(id laneID) lane {
	l, _ := t.lanes.Get(id.key())
	return l
}

// jobRef names a job by its lane, which is 0 if its partition has no open one.
func (t *tables) jobRef(job op.Origin) jobRef {
	if job.Sequence > sequenceMask { // a client may have made it up
		return jobRef{}
	}
	return jobRef{t.front.laneOf(job.Group, job.Partition), job.Sequence}
}

// origin is the inverse of jobRef. It returns false unless the lane is open.
func (t *tables) origin(job jobRef) (op.Origin, bool) {
	l, exists := t.lanes.Get(job.lane.key())
	if !exists || l.closed {
		return op.Origin{}, false
	}
	return op.Origin{Group: l.group, Partition: l.partition, Sequence: job.seq}, true
}

// ensureLane is jobRef for a job that is about to get a row.
func (t *tables) ensureLane(job op.Origin) jobRef {
	id := t.front.laneOf(job.Group, job.Partition)
	if id == 0 {
		topic := t.host.GroupInfo(job.Group).Topic
		id = laneID(t.lanes.LastKey().Key + 1)
		t.lanes.Set(id.key(), lane{group: job.Group, topic: topic, partition: job.Partition, serial: t.host.TopicInfo(topic).Serial})
		t.front.open[partitionKey(job.Group, job.Partition)] = id
	}
	return jobRef{id, job.Sequence}
}

// CloseLane follows the reset or the deletion of a partition's group. It takes
// constant time, and leaves the lane's rows to sweeps.
func (t *tables) CloseLane(g op.GroupID, p op.PartitionID) {
	if id := t.front.laneOf(g, p); id != 0 {
		t.keepLaneSalts(id)
		l := t.lane(id)
		l.closed = true
		t.lanes.Set(id.key(), l)
		t.closed.Add(id.key())
		delete(t.front.open, partitionKey(g, p))
	}
}
