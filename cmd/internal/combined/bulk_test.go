//go:build linux

package combined

import (
	"slices"
	"strings"
)

// bulk is what an app publishes with two calls of publish_many, one for events
// and one for jobs. Their iterables wait at the gate, so both calls are in
// flight during the disturbance.
type bulk struct {
	Events []plannedEvent `json:"events"`
	// Jobs are for bulkTask, and have their labels as arguments and ids.
	Jobs []plannedEvent `json:"jobs"`
}

const (
	bulkTask  = "bulk"
	bulkKey   = "dora"
	bulkItems = 8
	// messageBytesMax is a setting of the topic and of sharedQueue. An item of
	// largeBytes exceeds it.
	messageBytesMax = "64KiB"
)

// newBulk returns nil if the libraries lack publish_many. With hasLargeItem,
// the broker rejects one item in the middle of each call.
func newBulk(hasLargeItem bool) *bulk {
	if !isAvailable("publish.many") {
		return nil
	}
	kinds := slices.Repeat([]string{"paid"}, bulkItems)
	b := &bulk{eventsOf(bulkKey, gateStruck, kinds...), eventsOf("job", gateStruck, kinds...)}
	// So the first batch has events on both sides of the bad one.
	b.Events[2].Gate = gateOpen
	if hasLargeItem {
		b.Events[bulkItems-3].Size, b.Jobs[bulkItems-3].Size = largeBytes, largeBytes
	}
	return b
}

var bulkRule = rule{name: "publish_many says what is stored", page: batchesPage}

// checkBulk compares what the calls have said with what has arrived. The rules
// for subscribers see to it that the stored events arrive, and in order.
func (j *judge) checkBulk() {
	planned := j.plan.Topic.Bulk
	if planned == nil {
		return
	}
	for _, item := range slices.Concat(planned.Events, planned.Jobs) {
		lines := j.diary.where(func(e event) bool { return e.Label == item.Label })
		told := lines.all("event stored", "event unknown", "event unstored", "job stored", "job unknown", "job unstored")
		if len(told) == 0 {
			continue // the publisher has failed, which is a finding already
		}
		noun, fate, _ := strings.Cut(told[0].What, " ")
		jobs := j.jobsFor(bulkTask, item.Label)
		problem := ""
		switch {
		case fate == "unstored" && len(lines.all("event begins", "followed")) > 0:
			problem = "it has arrived"
		case fate == "stored" && item.Size > 0:
			problem = "it is too large for the broker"
		case fate != "stored" && !j.disturbance.stallsCalls && !j.hasLargeItem:
			problem = "nothing was in its way: " + told[0].Text
		case fate == "unknown" && !j.disturbance.stallsCalls:
			problem = "the broker could always respond: " + told[0].Text
		case j.disturbance.losesData:
		case noun == "job" && fate == "stored" && jobs == 0:
			problem = "it has never run"
		case jobs > 1:
			problem = "it was stored twice"
		}
		if problem != "" {
			j.findings = append(j.findings, finding{&bulkRule, nil, "the " + noun + " " + item.Label + " is reported as " + fate + ", but " + problem})
		}
	}
}
