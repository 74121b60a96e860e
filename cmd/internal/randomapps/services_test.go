//go:build linux

package randomapps

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/wire/api"
)

// This file has what the test does around the topic of a round. It starts the
// other app and its rival, publishes without a library, and redrives dead
// events.

// rawEvents are published without a library, before the first worker starts and
// after the disturbance.
func rawEvents() []plannedEvent {
	return eventsOf("raw", gateHealed, "paid", "paid", tombstone, "refunded")
}

// prepareTopic lets the other app create the topic, if the round has one.
func (r *round) prepareTopic() {
	switch {
	case r.plan.Topic == nil:
		return
	case r.other != nil:
		r.startOtherApp()
	default:
		_, err := r.client.Declare(r.Context(), topicName, 1)
		r.check(err)
	}
	if r.rival != nil {
		r.rivalWorker = r.launch(r.rival, "rival", false, r.script("work"))
	}
	// As for the queues, probation would hold last attempts back.
	r.check(r.client.SetTopic(r.Context(), topicName, client.Settings{"probation": "0", "message_max_bytes": messageBytesMax}))
}

// startOtherApp returns when the other app has started its worker on a broker
// without the topic, has published its first events, and has run its sync.
func (r *round) startOtherApp() {
	r.otherWorker = r.launch(r.other, "other", false, r.script("serve"))
	r.until("the other app has run its sync", func() bool {
		if r.otherWorker.hasEnded() {
			r.Fatalf("the other app has ended: see %s", r.dir)
		}
		return r.readDiary().has("synced")
	})
}

// awaitRival returns when the rival's worker has either ended or got an event.
func (r *round) awaitRival() {
	if r.rival == nil {
		return
	}
	r.until("the rival has ended, or has got an event", func() bool {
		return r.rivalWorker.hasEnded() || slices.ContainsFunc(r.readDiary().all("event begins"), func(e event) bool { return e.Plan == r.rival.Name })
	})
	if r.rivalWorker.hasEnded() && !r.rivalWorker.ProcessState.Success() {
		r.record(event{What: "worker failed", Plan: r.rival.Name})
	}
}

// publishRaw publishes the events that wait for a gate as curl would.
func (r *round) publishRaw(events []plannedEvent, gate string) {
	if r.plan.Topic == nil {
		return
	}
	for _, e := range events {
		if e.Gate != gate {
			continue
		}
		r.record(event{What: "event publish", Label: e.Label, Kind: e.Kind})
		// Before the disturbance, no request needs a repeat. So those events
		// can go without an id, and the broker has to keep one for them.
		id := e.Label
		if !r.readDiary().has("disturbed") {
			id = ""
		}
		r.until("an event without a library is stored", func() bool {
			return slices.ContainsFunc(r.nodes, func(n *node) bool { return !n.hasEnded() && r.post(n, e, id) })
		})
		r.record(event{What: "event stored", Label: e.Label, Kind: e.Kind, Text: id})
	}
}

// post reports whether a node has stored an event. With an id, it is safe to
// repeat.
func (r *round) post(n *node, e plannedEvent, id string) bool {
	value, err := json.Marshal(fields{"type": e.Kind, "label": e.Label})
	r.check(err)
	if e.Kind == tombstone {
		value = nil
	}
	url := fmt.Sprintf("http://%s/v1/topics/%s/messages?key=%s", n.http, topicName, e.Key)
	request, err := http.NewRequestWithContext(r.Context(), http.MethodPost, url, bytes.NewReader(value))
	r.check(err)
	request.Header = http.Header{"Authorization": {"Bearer " + token}, "Mq-Header-Label": {e.Label}}
	if id != "" {
		request.Header.Set("Idempotency-Key", id)
	}
	response, err := http.DefaultClient.Do(request)
	return err == nil && response.Body.Close() == nil && response.StatusCode == http.StatusOK
}

// hasSettledEvents reports whether every subscriber of the plans that have run
// exists, and has nothing left to do. It also retries their dead events.
func (r *round) hasSettledEvents() bool {
	if r.plan.Topic == nil {
		return true
	}
	// The lag comes first, because an event that dies leaves it.
	groups, err := admin.Through(r.client).Groups(r.Context(), topicName)
	isSettled := err == nil
	for _, p := range r.launched {
		for _, s := range p.Topic.Subscribers {
			isSettled = isSettled && slices.ContainsFunc(groups, func(g api.Group) bool { return g.Group == s.group() && g.Lag == 0 })
		}
	}
	return r.retryDeadEvents() && isSettled
}

// operateTopic does what an operator would do to end a round soon.
func (r *round) operateTopic() {
	if r.plan.Topic == nil {
		return
	}
	r.retryDeadEvents()
	// The pause after a decline doubles, and a job may meet the other app's
	// worker many times in a row. After an error, the next call tries again.
	_, _ = r.client.RetryJobs(r.Context(), sharedQueue, client.JobSelection{State: api.JobRetrying})
}

// retryDeadEvents retries a poison event only once. It reports whether there
// was nothing to retry.
func (r *round) retryDeadEvents() (isDone bool) {
	operator := admin.Through(r.client)
	letters, err := operator.DeadLetters(r.Context(), topicName, admin.DeadLetterOptions{Values: true, Max: 1000})
	isDone = err == nil && letters.Done
	for _, letter := range letters.Items {
		dead := event{What: "event dead", Name: letter.Group[len(topicName+"/"):], Text: letter.Reason + ": " + letter.ErrorSummary}
		for _, header := range letter.Headers {
			if header.Name == "label" {
				dead.Label = header.Value
			}
		}
		s, _ := r.plan.Topic.subscriber(dead.Name)
		if s.isPoison(dead.Label) && r.readDiary().about(dead.Name, dead.Label).has("event dead") {
			continue
		}
		sequence := uint64(letter.Sequence)
		selection := admin.Selection{Partitions: []uint16{letter.Partition}, First: sequence, Last: sequence}
		if r.namesGroup {
			selection.Group = letter.Group
		}
		// After an error, the next call finds the letter again.
		if _, err := operator.Redrive(r.Context(), topicName, selection); err == nil {
			r.record(dead)
		}
		isDone = false
	}
	return isDone
}
