package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"slices"
	"strings"
	"sync"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/task"
)

// order is the value of an event. A tombstone is a nil pointer to one.
type order struct {
	Type  string `json:"type"`
	Label string `json:"label"`
}

type plannedEvent struct {
	Label, Key, Kind, Gate string
	Size                   int
}

type plannedSubscriber struct {
	Name, Gate, Starts, Fail, Bad, By string
	Batch, RollsBack, Aborts          bool
	Options                           fields
}

type plannedTopic struct {
	Name         string
	Kinds, Tasks []string
	Bulk         *struct{ Events, Jobs []plannedEvent }
	Sync         bool
	Keys         [][]plannedEvent
	Subscribers  []plannedSubscriber

	app      *task.App
	planName string
	defined  *task.Topic[*order]
}

// These are set by batches.go, which is left out for a library without batches.
var (
	handleBatches func(*plannedTopic, plannedSubscriber, *task.Subscriber[*order])
	publishBulk   func(*plannedTopic, context.Context)
)

// batchOptions have a struct of their own in Go.
var batchOptions = []string{"size", "interval", "one_per_key", "independent"}

func init() {
	defineTopic = func(app *task.App, planName string, plan json.RawMessage) topic {
		t := &plannedTopic{app: app, planName: planName}
		if err := json.Unmarshal(plan, t); err != nil {
			log.Fatal(err)
		}
		t.defined = task.DefineTopic[*order](t.Name, task.TopicOptions{KindField: "type", Kinds: withoutTombstone(t.Kinds)})
		for _, name := range t.Tasks {
			t.defineFollower(name)
		}
		for _, s := range t.Subscribers {
			t.subscribe(s)
		}
		return t
	}
}

// withoutTombstone removes what Go expresses with a pointer, and not as a kind.
func withoutTombstone(kinds []string) []string {
	return slices.DeleteFunc(kinds, func(kind string) bool { return kind == "null" })
}

func (t *plannedTopic) record(what string, f fields) {
	f["plan"], f["program"] = t.planName, os.Getenv("COMBINED_PROGRAM")
	record(what, f)
}

// options converts the options that have another form in Go, and leaves the
// rest to convert.
func (s plannedSubscriber) options() task.SubscriberOptions {
	plain := fields{}
	for name, value := range s.Options {
		if !slices.Contains([]string{"start", "order", "ignore_unknown", "type"}, name) && !slices.Contains(batchOptions, name) {
			plain[name] = value
		}
	}
	options := convert[task.SubscriberOptions](plain)
	options.OrderByKey, options.IgnoreUnknown = s.Options["order"] != nil, s.Options["ignore_unknown"] != nil
	options.Start = task.StartEarliest
	if s.Options["start"] == "latest" {
		options.Start = task.StartLatest
	}
	if kinds := s.Options["type"]; kinds != nil {
		options.Kinds = withoutTombstone(texts(kinds))
	}
	if options.Attempts == 0 {
		options.Attempts = client.UnlimitedAttempts
	}
	return options
}

func (t *plannedTopic) defineFollower(name string) {
	options := endless
	options.Queue = "shared"
	tasks[name] = task.Define[arguments, string](name, options)
	tasks[name].Handle(t.app, func(ctx context.Context, args arguments) (string, error) {
		record("followed", fields{"name": name, "label": args.Label, "job": task.Current(ctx).JobID()})
		return "", nil
	})
}

func (t *plannedTopic) subscribe(s plannedSubscriber) {
	subscriber := task.DefineSubscriber[*order](t.defined, s.Name, s.options())
	if s.Batch {
		handleBatches(t, s, subscriber)
		return
	}
	subscriber.Handle(t.app, func(ctx context.Context, value *order) error {
		return t.newCall(s).handle(ctx, []received{{label: labelOf(task.Current(ctx).Headers()), id: task.EventID(ctx), value: value}})
	})
}

// received is an event of either kind of subscriber.
type received struct {
	label, id string
	value     *order
	inBatch   interface {
		Fail(error)
		Blocked() bool
	}
}

func labelOf(headers client.Headers) string {
	return headers[slices.IndexFunc(headers, func(h client.Header) bool { return h.Name == "label" })].Value
}

// call is one call of a subscriber's handler.
type call struct {
	plannedSubscriber
	topic *plannedTopic
	id    string
}

func (t *plannedTopic) newCall(s plannedSubscriber) call {
	return call{s, t, fmt.Sprint(os.Getpid(), ".", runs.Add(1))}
}

func (c call) record(what, label string, f fields) {
	f["name"], f["run"], f["label"] = c.Name, c.id, label
	c.topic.record("event "+what, f)
}

func (c call) handle(ctx context.Context, events []received) error {
	for _, e := range events {
		f := fields{"kind": "null", "text": e.id}
		if e.value != nil {
			f["kind"], f["values"] = e.value.Type, []string{e.value.Label}
		}
		c.record("begins", e.label, f)
	}
	for _, e := range events {
		if err := c.work(ctx, e); err != nil {
			c.record("cut", e.label, fields{"text": fmt.Sprint(err, ": ", context.Cause(ctx))})
			return err
		}
	}
	failed := make([]bool, len(events))
	for i, e := range events {
		failed[i] = c.fails(e.label)
	}
	if slices.Contains(failed, true) && c.By != "event" {
		if c.By == "timeout" {
			<-ctx.Done()
			return ctx.Err()
		}
		return errPlanned
	}
	outcome, isAborted := "handled", false
	if slices.Contains(failed, true) && c.RollsBack {
		outcome = "undone"
	}
	for i, e := range events {
		if e.inBatch != nil && e.inBatch.Blocked() {
			continue
		}
		if failed[i] || isAborted {
			e.inBatch.Fail(errPlanned)
			isAborted = c.Aborts
		}
		if !failed[i] {
			c.record(outcome, e.label, fields{})
		}
	}
	return nil
}

func (c call) work(ctx context.Context, e received) error {
	err := pause(ctx, func() bool { return isOpen(c.Gate) })
	if err == nil && c.Starts != "" && e.value != nil && e.value.Type == "refunded" {
		_, err = tasks[c.Starts].Publish(ctx, c.topic.app, arguments{e.label}, task.PublishOptions{ID: c.Starts + "-" + e.id})
	}
	return err
}

func (c call) fails(label string) bool {
	fails := strings.HasSuffix(label, c.Bad) && (c.Fail == "always" || c.Fail != "" && isFirst(label, c.Name))
	if fails {
		c.record("failed", label, fields{})
	}
	return fails
}

func (t *plannedTopic) sync(ctx context.Context) {
	if err := t.app.Sync(ctx, task.SyncOptions{}); err != nil {
		log.Fatal(err)
	}
	t.record("synced", fields{})
}

func (t *plannedTopic) syncIfPlanned(ctx context.Context) {
	if t.Sync {
		t.sync(ctx)
	}
}

func (e plannedEvent) value() *order {
	if e.Kind == "null" {
		return nil
	}
	return &order{e.Kind, e.Label}
}

func (e plannedEvent) options() task.EventOptions {
	return task.EventOptions{Key: e.Key, Headers: client.Headers{{Name: "label", Value: e.Label}}}
}

func (t *plannedTopic) publishEvents(ctx context.Context, events []plannedEvent) {
	for _, e := range events {
		if pause(ctx, func() bool { return isOpen(e.Gate) }) != nil {
			return
		}
		t.record("event publish", fields{"label": e.Label, "kind": e.Kind})
		id, err := t.defined.Publish(ctx, t.app, e.value(), e.options())
		if err != nil {
			return // it may still be stored, and must not overtake the next one
		}
		record("event stored", fields{"label": e.Label, "kind": e.Kind, "text": id})
	}
}

func (t *plannedTopic) publish(ctx context.Context) {
	var keys sync.WaitGroup
	for _, events := range t.Keys {
		keys.Go(func() { t.publishEvents(ctx, events) })
	}
	if t.Bulk != nil {
		publishBulk(t, ctx)
	}
	keys.Wait()
}

func (t *plannedTopic) serve(ctx context.Context) {
	t.record("worker started", fields{})
	t.publishEvents(ctx, t.Keys[0][:2])
	t.sync(ctx)
	t.publishEvents(ctx, t.Keys[0][2:])
}
