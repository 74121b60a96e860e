//go:build linux

package combined

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
)

// subscriberDimensions has the features of subscribers. The scope body is what
// the handler does: see the type subscriber.
var subscriberDimensions = []dimension{
	{"subscriber.start=latest"},
	{"subscriber.order=key"},
	{"subscriber.concurrency=1", "subscriber.concurrency=2"},
	{tolerant, tolerant + ` subscriber.type=["paid","null"]`},
	{
		"body.fail=once", "body.fail=once subscriber.retry_on", "body.fail=once subscriber.reject_on",
		"body.fail=always subscriber.attempts=2", "body.fail=always subscriber.reject_on",
	},
	{"body.pace=quick"},
	{"body.starts"},
}

const (
	// patient comes before the features of every subscriber. It overrides an
	// app's defaults, under which an event could die at the gate.
	patient  = "subscriber.start=earliest subscriber.attempts=0 subscriber.timeout=5m subscriber.backoff=100ms subscriber.backoff_max=200ms"
	tolerant = "subscriber.ignore_unknown=type"
	// drawnSubscribers is how many rows of the pairwise cover a round runs.
	drawnSubscribers = 4
)

// These subscribers are the same in every round.
var (
	// ofBothApps have one name in both apps, by mistake or on purpose.
	ofBothApps = map[string]row{
		"mistaken": {tolerant},
		"pooled":   {tolerant, `subscriber.shared_with=["shop","boutique","audit"]`},
	}
	// The other app is never deployed again, so it must tolerate a new kind.
	ofOtherApp    = map[string]row{"auditor": {tolerant, "subscriber.start=latest", "body.fail=once subscriber.reject_on", "body.starts"}}
	ofNextRelease = map[string]row{"added": {"subscriber.start=latest", "body.starts"}}
	// renamed is how the next release changes the options of its app.
	renamed = row{`app.name=boutique app.former_names=["shop"]`}
)

// additions says which features the libraries of an earlier commit may lack.
// .ci/clients finds out, and passes these names in the flag -lacks.
var additions = map[string]string{
	"topics": "language.",
	// This came with subscribers in Go.
	"sharing": "language.go subscriber.concurrency subscriber.type subscriber.shared_with app.former_names event.null",
}

// isAvailable reports whether the libraries under test have a feature of
// topics.
func isAvailable(f feature) bool {
	for name := range strings.FieldsSeq(*lacks) {
		if slices.ContainsFunc(strings.Fields(additions[name]), f.has) {
			return false
		}
	}
	return true
}

func (r row) isAvailable() bool { return isAvailable(feature(r.String())) }

// drawSubscribers returns nil for a library without subscribers.
func drawSubscribers(language string, rng *rand.Rand) map[string]row {
	if language == celery || !isAvailable(languageFeature(language)) {
		return nil
	}
	drawn := map[string]row{}
	for i, r := range cover(subscriberDimensions, nil, rng)[:drawnSubscribers] {
		drawn[fmt.Sprint("drawn", i)] = slices.DeleteFunc(r, func(f feature) bool { return !isAvailable(f) })
	}
	return drawn
}

const (
	topicName = "events"
	// sharedQueue gets the jobs that the subscribers of both apps start. Each
	// app's workers must decline those of the other.
	sharedQueue = "shared"
	// tombstone stands for the kind of an event whose value is null.
	tombstone = "null"
	// newKind is the kind of event that the next release adds.
	newKind = "disputed"
)

// topic is the part of a plan that has the events. An event's value is null, or
// an object with its kind as "type" and with its "label". The header "label"
// repeats that, so that a handler can also tell tombstones apart.
type topic struct {
	Name  string   `json:"name"`
	Kinds []string `json:"kinds"` // the members of its type, which is a union
	// Sync says that the publisher first runs the app's sync.
	Sync bool `json:"sync"`
	// Keys has the events that the app publishes, in one list for each key.
	Keys        [][]plannedEvent `json:"keys"`
	Subscribers []subscriber     `json:"subscribers"`
}

type plannedEvent struct {
	Label string `json:"label"` // its key, a dot and a digit
	Key   string `json:"key"`
	Kind  string `json:"kind"`
	Gate  string `json:"gate"` // it is published when this is open
}

// The handler of a subscriber waits at the gate, may start a task, and then
// fails or returns.
type subscriber struct {
	Name    string `json:"name"`
	Options fields `json:"options"`
	Gate    string `json:"gate"`
	// Starts is a task in sharedQueue. The handler publishes it for each
	// refund, with an id that has the task's name and the event's id.
	Starts string `json:"starts"`
	// Fail is "once" or "always", and applies to the events whose labels end in
	// badSuffix.
	Fail string `json:"fail"`
}

const badSuffix = ".1"

func (s subscriber) group() string { return topicName + "/" + s.Name }

// isPoison reports whether the subscriber's handler never succeeds for an
// event.
func (s subscriber) isPoison(label string) bool {
	return s.Fail == "always" && strings.HasSuffix(label, badSuffix)
}

// eventsOf plans the events of one key. The first two are published
// immediately, and the others at the gate.
func eventsOf(key, gate string, kinds ...string) (events []plannedEvent) {
	for i, kind := range kinds {
		if !isAvailable(feature("event." + kind)) {
			kind = "paid"
		}
		e := plannedEvent{fmt.Sprint(key, ".", i), key, kind, gate}
		if i < 2 {
			e.Gate = gateOpen
		}
		events = append(events, e)
	}
	return events
}

func newTopic(gate string, subscribers ...map[string]row) *topic {
	t := &topic{Name: topicName, Kinds: []string{"paid", "refunded"}, Keys: [][]plannedEvent{}}
	if isAvailable("event." + tombstone) {
		t.Kinds = append(t.Kinds, tombstone)
	}
	for _, rows := range subscribers {
		for _, name := range slices.Sorted(maps.Keys(rows)) {
			r := append(row{patient}, rows[name]...)
			s := subscriber{Name: name, Options: r.scope("subscriber"), Gate: gate}
			s.Fail, _ = r.scope("body")["fail"].(string)
			if r.has("body.pace=quick") {
				s.Gate = gateOpen
			}
			if r.has("body.starts") {
				s.Starts = "after-" + name
			}
			if r.isAvailable() {
				t.Subscribers = append(t.Subscribers, s)
			}
		}
	}
	return t
}

// addTopic gives the first release its topic. It returns the plans of the next
// release, and of another app that shares the topic and a queue.
func (p *plan) addTopic(a application) (next, other *plan) {
	p.App["name"] = "shop"
	p.queues[sharedQueue] = fields{}
	p.Topic = newTopic(gateStruck, a.subscribers, ofBothApps)
	p.Topic.Sync = a.syncs
	p.Topic.Keys = [][]plannedEvent{
		eventsOf("anna", gateStruck, "paid", "paid", "refunded", "paid"),
		eventsOf("bert", gateStruck, "paid", "paid", tombstone, "paid"),
	}

	next = &plan{Name: "next", App: maps.Clone(p.App), Worker: p.Worker, Tasks: p.Tasks}
	if renamed.isAvailable() {
		maps.Copy(next.App, renamed.scope("app"))
	}
	next.Topic = newTopic(gateStruck, a.subscribers, ofBothApps, ofNextRelease)
	next.Topic.Sync = true
	next.Topic.Kinds = append(next.Topic.Kinds, newKind)
	next.Topic.Keys = [][]plannedEvent{eventsOf("new", gateOpen, newKind, "paid", "refunded")}
	for _, s := range next.Topic.Subscribers {
		s.Options["backoff_max"] = "300ms" // a change for sync to apply
	}

	other = &plan{Name: "other", App: fields{"name": "audit", "edition": "0.9"}, Tasks: []*task{}}
	other.Worker = fields{"concurrency": 4, "lease": p.Worker["lease"], "grace": p.Worker["grace"], "queues": topicName + "," + sharedQueue}
	other.Topic = newTopic(gateOpen, ofBothApps, ofOtherApp)
	other.Topic.Keys = [][]plannedEvent{eventsOf("carl", gateStruck, "paid", "paid", "paid")}
	return next, other
}

func (t *topic) subscriber(name string) (subscriber, bool) {
	i := slices.IndexFunc(t.Subscribers, func(s subscriber) bool { return s.Name == name })
	if i < 0 {
		return subscriber{}, false
	}
	return t.Subscribers[i], true
}

// takes reports whether the type of a subscriber has a kind of event.
func (t *topic) takes(s subscriber, kind string) bool {
	if own, isNarrower := s.Options["type"].([]any); isNarrower {
		return slices.Contains(own, any(kind))
	}
	return slices.Contains(t.Kinds, kind)
}
