package inspect

import (
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// QueuesMax bounds the queues of one answer.
const QueuesMax = 1000

// QueueFilter selects the queues of a QueryQueues. The zero value selects all.
type QueueFilter struct {
	Prefix          string // of their names
	After           string // their names are above it
	DeadLetterTopic string
}

func (f *QueueFilter) matches(t *machine.TopicView) bool {
	if t.Name <= f.After || !strings.HasPrefix(t.Name, f.Prefix) {
		return false
	}
	return f.DeadLetterTopic == "" || f.DeadLetterTopic == t.DeadLetterTopic
}

// DescribeQueue answers a QueryQueue for the topic with a name.
func (i *Inspector) DescribeQueue(name string, a *Answer) {
	t, ok := i.view.TopicByName([]byte(name))
	if !ok {
		a.Refuse(wire.CodeUnknownTopic, TextNoTopic)
		return
	}
	info := i.queueInfo(t)
	info.Attributes = t.Attributes
	info.FormatVersion = i.view.Settings().Version
	a.Topics = append(a.Topics, info)
	if t.IsTwin {
		return
	}
	g, _ := i.view.DefaultGroup(name)
	for s := op.Setting(1); s < op.SettingEnd; s++ {
		a.Settings = append(a.Settings, i.advised(s, t.ID, g.ID))
	}
}

// queueList has the names of the queues that an answer is still to get, in
// rising order.
type queueList struct {
	names    []string
	complete bool // the walk over all topics has ended
}

// answerQueues first finds the lowest names, in one walk over all topics, and
// then counts the messages of these queues.
func (i *Inspector) answerQueues(q *Query, w *Wait, a *Answer) bool {
	w.begin(a)
	if w.queues == nil {
		w.queues = &queueList{}
	}
	list := w.queues
	most := min(max(q.Max, 1), QueuesMax)
	if !list.complete {
		if !i.findQueues(q, most+1, w, a) {
			return false
		}
		list.complete = true
		if len(list.names) > most {
			list.names = list.names[:most]
			a.NextName = list.names[most-1]
		}
	}

	for ; len(list.names) > 0; list.names = list.names[1:] {
		if i.yield(w, a) {
			return false
		}
		t, ok := i.view.TopicByName([]byte(list.names[0]))
		if !ok || !i.isListed(q, &t) { // it has changed since the walk
			continue
		}
		if !a.reserve(q, topicSize+len(t.Name)+len(t.DeadLetterTopic)) {
			a.refuseTooLarge()
			return true
		}
		a.Topics = append(a.Topics, i.queueInfo(t))
	}
	return true
}

// findQueues leaves the n lowest names of the selected queues in w.queues. It
// returns false when it has to go on in a later turn.
func (i *Inspector) findQueues(q *Query, n int, w *Wait, a *Answer) bool {
	list := w.queues
	for t, ok := i.view.NextTopic(op.TopicID(w.after)); ok; t, ok = i.view.NextTopic(t.ID) {
		if i.yield(w, a) {
			return false
		}
		w.after = uint16(t.ID)
		if !i.isListed(q, &t) {
			continue
		}
		// A queue that was deleted and made again during the walk comes twice.
		if at, known := slices.BinarySearch(list.names, t.Name); at < n && !known {
			list.names = slices.Insert(list.names[:min(len(list.names), n-1)], at, t.Name)
			i.view.Work().Visit(1)
		}
	}
	return true
}

// isListed reports whether a topic is a queue that a QueryQueues asks for, and
// may see.
func (i *Inspector) isListed(q *Query, t *machine.TopicView) bool {
	_, isQueue := i.view.DefaultGroup(t.Name)
	return isQueue && q.Queues.matches(t) && (q.Scope == nil || q.Scope.Has(t.Name))
}

// queueInfo returns a topic with the counts of its default group, and nothing
// about its partitions.
func (i *Inspector) queueInfo(t machine.TopicView) TopicInfo {
	info := TopicInfo{ID: uint16(t.ID), Name: t.Name, Partitions: t.Partitions, CreatedEpoch: uint32(t.CreatedEpoch), DeadLetterTopic: t.DeadLetterTopic}
	i.view.Work().Visit(int(t.Partitions))
	queue, isQueue := i.view.DefaultGroup(t.Name)
	for p := range op.PartitionID(t.Partitions) {
		if isQueue {
			hooks, _ := i.view.WaitingHooks(queue.ID, p)
			info.HooksWaiting += hooks
		}
		if v, _ := i.view.Partition(t.ID.Twin(), p); !t.IsTwin {
			info.DeadLetters += uint64(v.LastSeq) - v.Purged - v.Redriven
		}
	}
	if g, ok := i.view.DefaultGroup(t.Name); ok {
		group := i.groupInfo(g)
		info.Queue = true
		info.ByKey = g.ByKey
		info.Paused = group.Paused
		info.HeldBy = group.Held
		info.Runnable = group.Runnable
		info.Counts = group.Counts
		info.Receives = group.Receives
	}
	return info
}
