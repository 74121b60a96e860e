package core

import (
	"container/heap"

	"github.com/mortarmq/mortarmq/clock"
)

// alarm is the entry of a value in a schedule. The value embeds it.
type alarm struct {
	due   clock.Instant
	index int // index in the heap plus 1; 0 while the alarm is not set
}

func (a *alarm) ownAlarm() *alarm { return a }

func (a *alarm) isSet() bool { return a.index != 0 }

type alarmed interface{ ownAlarm() *alarm }

// schedule orders values by when they are due, so that a turn costs nothing for
// the thousands that are not.
type schedule[T alarmed] struct{ heap alarmHeap[T] }

// set sets or moves the alarm of v.
func (s *schedule[T]) set(v T, due clock.Instant) {
	a := v.ownAlarm()
	a.due = due
	if a.index == 0 {
		heap.Push(&s.heap, v)
	} else {
		heap.Fix(&s.heap, a.index-1)
	}
}

// unset removes the alarm of v, if it has one.
func (s *schedule[T]) unset(v T) {
	if a := v.ownAlarm(); a.index != 0 {
		heap.Remove(&s.heap, a.index-1)
	}
}

// deadline returns when the first value is due.
func (s *schedule[T]) deadline() clock.Instant {
	if len(s.heap) == 0 {
		return clock.Never
	}
	return s.heap[0].ownAlarm().due
}

// pop removes the first value and returns it.
func (s *schedule[T]) pop() T { return heap.Pop(&s.heap).(T) }

// alarmHeap implements heap.Interface.
type alarmHeap[T alarmed] []T

func (h alarmHeap[T]) Len() int           { return len(h) }
func (h alarmHeap[T]) Less(i, j int) bool { return h[i].ownAlarm().due < h[j].ownAlarm().due }

func (h alarmHeap[T]) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].ownAlarm().index = i + 1
	h[j].ownAlarm().index = j + 1
}

func (h *alarmHeap[T]) Push(v any) {
	*h = append(*h, v.(T))
	v.(T).ownAlarm().index = len(*h)
}

func (h *alarmHeap[T]) Pop() any {
	last := len(*h) - 1
	v := (*h)[last]
	clear((*h)[last:])
	*h = (*h)[:last]
	v.ownAlarm().index = 0
	return v
}
