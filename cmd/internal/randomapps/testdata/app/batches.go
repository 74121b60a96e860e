package main

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"log"
	"slices"
	"strings"
	"sync"

	"github.com/mortarmq/mortarmq/client/task"
)

func init() {
	handleBatches = func(t *plannedTopic, s plannedSubscriber, subscriber *task.Subscriber[*order]) {
		given := fields{}
		for _, name := range batchOptions {
			if value, isSet := s.Options[name]; isSet {
				given[name] = value
			}
		}
		subscriber.HandleBatch(t.app, convert[task.BatchOptions](given), func(ctx context.Context, events []task.Event[*order]) error {
			all := make([]received, len(events))
			for i, e := range events {
				all[i] = received{labelOf(e.Headers), e.ID, e.Value, events[i]}
			}
			return t.newCall(s).handle(ctx, all)
		})
	}
	publishBulk = (*plannedTopic).publishBulk
}

func (t *plannedTopic) publishBulk(ctx context.Context) {
	var calls sync.WaitGroup
	calls.Go(func() {
		count, err := t.defined.PublishMany(ctx, t.app, func(yield func(*order, task.EventOptions) bool) {
			for e := range t.pull(ctx, "event", t.Bulk.Events) {
				options := e.options()
				options.ID = e.Label
				if !yield(&order{e.Kind, e.padded()}, options) {
					return
				}
			}
		})
		recordFates("event", t.Bulk.Events, int(count), err)
	})
	calls.Go(func() {
		count, err := tasks["bulk"].PublishMany(ctx, t.app, func(yield func(arguments, task.PublishOptions) bool) {
			for e := range t.pull(ctx, "job", t.Bulk.Jobs) {
				if !yield(arguments{e.padded()}, task.PublishOptions{ID: e.Label}) {
					return
				}
			}
		})
		recordFates("job", t.Bulk.Jobs, int(count), err)
	})
	calls.Wait()
}

func (e plannedEvent) padded() string { return e.Label + strings.Repeat(".", e.Size) }

// pull yields each item when its gate is open.
func (t *plannedTopic) pull(ctx context.Context, noun string, items []plannedEvent) iter.Seq[plannedEvent] {
	return func(yield func(plannedEvent) bool) {
		for _, e := range items {
			if pause(ctx, func() bool { return isOpen(e.Gate) }) != nil {
				return
			}
			t.record(noun+" publish", fields{"label": e.Label, "kind": e.Kind})
			if !yield(e) {
				return
			}
		}
	}
}

// recordFates records what a call of PublishMany has said about each item.
func recordFates(noun string, items []plannedEvent, count int, err error) {
	told, hasStopped := errors.AsType[*task.PublishManyError](err)
	if err != nil && !hasStopped {
		log.Fatal(err)
	}
	if !hasStopped {
		told = &task.PublishManyError{Stored: count}
	}
	for i, e := range items {
		switch {
		case i < told.Stored || slices.Contains(told.AlsoStored, i):
			record(noun+" stored", fields{"label": e.Label, "kind": e.Kind, "text": e.Label})
		case slices.Contains(told.Unknown, i):
			record(noun+" unknown", fields{"label": e.Label, "text": fmt.Sprint(err)})
		default:
			record(noun+" unstored", fields{"label": e.Label, "text": fmt.Sprint(err)})
		}
	}
}
