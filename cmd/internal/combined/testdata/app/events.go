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

type plannedEvent struct{ Label, Key, Kind, Gate string }

type plannedSubscriber struct {
	Name, Gate, Starts, Fail string
	Options                  fields
}

type plannedTopic struct {
	Name        string
	Kinds       []string
	Sync        bool
	Keys        [][]plannedEvent
	Subscribers []plannedSubscriber

	app      *task.App
	planName string
	defined  *task.Topic[*order]
}

func init() {
	defineTopic = func(app *task.App, planName string, plan json.RawMessage) topic {
		t := &plannedTopic{app: app, planName: planName}
		if err := json.Unmarshal(plan, t); err != nil {
			log.Fatal(err)
		}
		t.defined = task.DefineTopic[*order](t.Name, task.TopicOptions{KindField: "type", Kinds: withoutTombstone(t.Kinds)})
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
		if !slices.Contains([]string{"start", "order", "ignore_unknown", "type"}, name) {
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

func (t *plannedTopic) subscribe(s plannedSubscriber) {
	if s.Starts != "" {
		options := endless
		options.Queue = "shared"
		tasks[s.Starts] = task.Define[arguments, string](s.Starts, options)
		tasks[s.Starts].Handle(t.app, func(ctx context.Context, args arguments) (string, error) {
			record("followed", fields{"name": s.Starts, "label": args.Label, "job": task.Current(ctx).JobID()})
			return "", nil
		})
	}
	subscriber := task.DefineSubscriber[*order](t.defined, s.Name, s.options())
	subscriber.Handle(t.app, func(ctx context.Context, value *order) error {
		c, label := t.newCall(s), labelOf(task.Current(ctx).Headers())
		c.begin(label, value, task.EventID(ctx))
		if err := c.work(ctx, label, value, task.EventID(ctx)); err != nil {
			return err
		}
		if c.fails(label) {
			return errPlanned
		}
		c.record("handled", label, fields{})
		return nil
	})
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

func (c call) begin(label string, value *order, id string) {
	f := fields{"kind": "null", "text": id}
	if value != nil {
		f["kind"], f["values"] = value.Type, []string{value.Label}
	}
	c.record("begins", label, f)
}

func (c call) work(ctx context.Context, label string, value *order, id string) error {
	err := pause(ctx, func() bool { return isOpen(c.Gate) })
	if err == nil && c.Starts != "" && value != nil && value.Type == "refunded" {
		_, err = tasks[c.Starts].Publish(ctx, c.topic.app, arguments{label}, task.PublishOptions{ID: c.Starts + "-" + id})
	}
	if err != nil {
		c.record("cut", label, fields{"text": fmt.Sprint(err, ": ", context.Cause(ctx))})
	}
	return err
}

func (c call) fails(label string) bool {
	fails := strings.HasSuffix(label, ".1") && (c.Fail == "always" || c.Fail != "" && isFirst(label, c.Name))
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
	keys.Wait()
}

func (t *plannedTopic) serve(ctx context.Context) {
	t.record("worker started", fields{})
	t.publishEvents(ctx, t.Keys[0][:2])
	t.sync(ctx)
	t.publishEvents(ctx, t.Keys[0][2:])
}
