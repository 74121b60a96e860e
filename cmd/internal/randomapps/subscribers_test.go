//go:build linux

package randomapps

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
)

// commonDimensions apply to both kinds of subscribers. The scope body is what
// the handler does: see the type subscriber.
var commonDimensions = []dimension{
	{"subscriber.start=latest"},
	{"subscriber.order=key"},
	{"subscriber.concurrency=1", "subscriber.concurrency=2"},
	{tolerant, tolerant + ` subscriber.type=["paid","null"]`, onlyRefunds},
	{"body.pace=quick"},
	{"body.starts"},
}

var failures = dimension{
	"body.fail=once", "body.fail=once subscriber.retry_on", "body.fail=once subscriber.reject_on",
	"body.fail=always subscriber.attempts=2", "body.fail=always subscriber.reject_on",
}

var subscriberDimensions = append(slices.Clone(commonDimensions), failures)

var batchDimensions = append(slices.Clone(commonDimensions),
	dimension{"subscriber.size=1", "subscriber.size=3", "subscriber.size=1024"},
	dimension{"subscriber.interval=300ms", "subscriber.one_per_key subscriber.order=key", "subscriber.one_per_key=false subscriber.order=key"},
	append(slices.Clone(failures),
		"body.fail=once body.by=event", "body.fail=once body.by=event subscriber.reject_on", "body.fail=always body.by=event subscriber.attempts=2",
		"body.fail=once body.by=event body.aborts subscriber.reject_on",
		"body.fail=once body.by=event subscriber.independent", "body.fail=always body.by=event subscriber.independent subscriber.attempts=2",
		"body.fail=once body.by=timeout subscriber.timeout=2s", "body.fail=always body.by=timeout subscriber.timeout=2s subscriber.attempts=2",
	),
)

const (
	// patient comes before the features of every subscriber. It overrides an
	// app's defaults, under which an event could die at the gate.
	patient  = "subscriber.start=earliest subscriber.attempts=0 subscriber.timeout=5m subscriber.backoff=100ms subscriber.backoff_max=200ms"
	tolerant = "subscriber.ignore_unknown=type"
	// onlyRefunds selects kinds by its type alone.
	onlyRefunds = `subscriber.type=["refunded","null"]`
	// A round runs only so many rows of the two pairwise covers.
	drawnSubscribers, drawnBatchSubscribers = 2, 2
)

// These subscribers are not drawn.
var (
	// keyRuns fails an event in the middle of several of its key, and so rolls
	// their transaction back. That takes three features together, which pairs
	// would seldom bring about.
	keyRuns = row{"body.batch", "subscriber.order=key subscriber.interval=300ms", "body.fail=once body.by=event"}
	// ofBothApps have one name in both apps, on purpose.
	ofBothApps = map[string]row{
		"pooled": {tolerant, `subscriber.shared_with=["shop","boutique","audit"]`},
	}
	// The other app is never deployed again, so it must tolerate a new kind.
	ofOtherApp = map[string]row{"auditor": {tolerant, "subscriber.start=latest", "body.fail=once subscriber.reject_on", "body.starts"}}
	// mistaken has one name in the other app and in the rival, by mistake. The
	// owner's single call waits at the gate, so events are left for a rival
	// that gets in.
	mistaken      = map[string]row{"mistaken": {tolerant, "subscriber.concurrency=1"}}
	ofNextRelease = map[string]row{"added": {"subscriber.start=latest", "body.starts"}}
	// renamed is how the next release changes the options of its app.
	renamed = row{`app.name=boutique app.former_names=["shop"]`}
)

// drawSubscribers returns nil for Celery, which has no subscribers.
func drawSubscribers(language string, rng *rand.Rand) map[string]row {
	if language == celery {
		return nil
	}
	drawn := map[string]row{"keyed": keyRuns}
	for i, r := range cover(subscriberDimensions, nil, rng)[:drawnSubscribers] {
		drawn[fmt.Sprint("drawn", i)] = r
	}
	for i, r := range cover(batchDimensions, nil, rng)[:drawnBatchSubscribers] {
		drawn[fmt.Sprint("batch", i)] = append(r, "body.batch")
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
	Bulk        *bulk            `json:"bulk"`
	Subscribers []subscriber     `json:"subscribers"`
	// Tasks are in sharedQueue, and only record that they have run.
	Tasks []string `json:"tasks"`
}

type plannedEvent struct {
	Label string `json:"label"` // its key, a dot and a digit
	Key   string `json:"key"`
	Kind  string `json:"kind"`
	Gate  string `json:"gate"` // it is published when this is open
	Size  int    `json:"size"` // so many dots follow the label in its value
}

// The handler of a subscriber waits at the gate, may start a task, and then
// fails or returns.
type subscriber struct {
	Name    string `json:"name"`
	Batch   bool   `json:"batch"`
	Options fields `json:"options"`
	Gate    string `json:"gate"`
	// Starts is a task in sharedQueue. The handler publishes it for each
	// refund, with an id that has the task's name and the event's id.
	Starts string `json:"starts"`
	// Fail is "once" or "always", and applies to the events whose labels end in
	// Bad.
	Fail string `json:"fail"`
	Bad  string `json:"bad"`
	// By is "event" to call the event's fail, or "timeout" to wait until the
	// call is cancelled. Otherwise the handler raises, and handles no event of
	// that call.
	By string `json:"by"`
	// RollsBack says that the handler writes in one transaction, so a call with
	// a failure handles no event. With Aborts, it then also calls the fail of
	// all later events, as if the database had rejected their statements.
	RollsBack bool `json:"rollsBack"`
	Aborts    bool `json:"aborts"`
}

func newSubscriber(name, gate string, r row) subscriber {
	s := subscriber{Name: name, Batch: r.has("body.batch"), Options: r.scope("subscriber"), Gate: gate, Bad: ".1"}
	s.Fail, _ = r.scope("body")["fail"].(string)
	s.By, _ = r.scope("body")["by"].(string)
	s.RollsBack, s.Aborts = !r.has("subscriber.independent"), r.has("body.aborts")
	if s.By == "timeout" {
		s.Bad = bulkKey + ".3" // only one event, because each of its calls takes seconds
	}
	if r.has("body.pace=quick") {
		s.Gate = gateOpen
	}
	if r.has("body.starts") {
		s.Starts = "after-" + name
	}
	return s
}

func (s subscriber) group() string { return topicName + "/" + s.Name }

// isPoison reports whether the subscriber's handler never succeeds for an
// event.
func (s subscriber) isPoison(label string) bool {
	return s.Fail == "always" && strings.HasSuffix(label, s.Bad)
}

// eventsOf plans the events of one key. The first two are published
// immediately, and the others at the gate.
func eventsOf(key, gate string, kinds ...string) (events []plannedEvent) {
	for i, kind := range kinds {
		e := plannedEvent{Label: fmt.Sprint(key, ".", i), Key: key, Kind: kind, Gate: gate}
		if i < 2 {
			e.Gate = gateOpen
		}
		events = append(events, e)
	}
	return events
}

func newTopic(gate string, subscribers ...map[string]row) *topic {
	t := &topic{Name: topicName, Kinds: []string{"paid", "refunded", tombstone}, Keys: [][]plannedEvent{}, Tasks: []string{}}
	for _, rows := range subscribers {
		for _, name := range slices.Sorted(maps.Keys(rows)) {
			r := append(row{patient}, rows[name]...)
			s := newSubscriber(name, gate, r)
			t.Subscribers = append(t.Subscribers, s)
			if s.Starts != "" {
				t.Tasks = append(t.Tasks, s.Starts)
			}
		}
	}
	return t
}

// addTopic gives the first release its topic. It returns the plans of the next
// release, of another app that shares the topic and a queue, and of its rival.
func (p *plan) addTopic(a application) (next, other, rival *plan) {
	p.App["name"] = "shop"
	p.queues[sharedQueue] = fields{"message_max_bytes": messageBytesMax}
	var shared map[string]row
	if a.hasOtherApp {
		shared, other, rival = ofBothApps, newOtherPlan(p), newRivalPlan(p)
	}
	p.Topic = newTopic(gateStruck, a.subscribers, shared)
	p.Topic.Sync, p.Topic.Bulk = a.syncs, newBulk(a.hasLargeItem)
	p.Topic.Tasks = append(p.Topic.Tasks, bulkTask)
	p.Topic.Keys = [][]plannedEvent{
		eventsOf("anna", gateStruck, "paid", "paid", "refunded", "paid"),
		eventsOf("bert", gateStruck, "paid", "paid", tombstone, "paid"),
	}

	next = &plan{Name: "next", App: maps.Clone(p.App), Worker: p.Worker, Tasks: p.Tasks}
	maps.Copy(next.App, renamed.scope("app"))
	next.Topic = newTopic(gateStruck, a.subscribers, shared, ofNextRelease)
	next.Topic.Sync = true
	next.Topic.Tasks = append(next.Topic.Tasks, bulkTask)
	next.Topic.Kinds = append(next.Topic.Kinds, newKind)
	next.Topic.Keys = [][]plannedEvent{eventsOf("new", gateOpen, newKind, "paid", "refunded")}
	for _, s := range next.Topic.Subscribers {
		s.Options["backoff_max"] = "300ms" // a change for sync to apply
	}
	return next, other, rival
}

func newOtherPlan(p *plan) *plan {
	other := &plan{Name: "other", App: fields{"name": "audit"}, Tasks: []*task{}}
	other.Worker = fields{"concurrency": 4, "lease": p.Worker["lease"], "grace": p.Worker["grace"], "queues": topicName + "," + sharedQueue}
	other.Topic = newTopic(gateOpen, ofBothApps, ofOtherApp)
	other.Topic.Subscribers = append(other.Topic.Subscribers, newTopic(gateStruck, mistaken).Subscribers...)
	other.Topic.Keys = [][]plannedEvent{eventsOf("carl", gateStruck, "paid", "paid", "paid")}
	return other
}

// newRivalPlan returns an app whose only subscriber belongs to the other app.
func newRivalPlan(p *plan) *plan {
	rival := &plan{Name: "rival", App: fields{"name": "rival"}, Tasks: []*task{}, Topic: newTopic(gateOpen, mistaken)}
	rival.Worker = fields{"concurrency": 1, "lease": p.Worker["lease"], "grace": p.Worker["grace"], "queues": topicName}
	return rival
}

func (t *topic) subscriber(name string) (subscriber, bool) {
	i := slices.IndexFunc(t.Subscribers, func(s subscriber) bool { return s.Name == name })
	if i < 0 {
		return subscriber{}, false
	}
	return t.Subscribers[i], true
}

// hasOnePerKey reports whether a call may have only one event of each key.
func (s subscriber) hasOnePerKey() bool {
	return s.Options["order"] != nil && s.Options["interval"] == nil && s.Options["one_per_key"] != false
}

// takes reports whether the type of a subscriber has a kind of event.
func (t *topic) takes(s subscriber, kind string) bool {
	if own, isNarrower := s.Options["type"].([]any); isNarrower {
		return slices.Contains(own, any(kind))
	}
	return slices.Contains(t.Kinds, kind)
}
