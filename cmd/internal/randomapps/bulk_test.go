//go:build linux

package randomapps

import (
	"fmt"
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

// newBulk plans the calls of publish_many. With hasLargeItem,
// the broker rejects one item in the middle of each call.
func newBulk(hasLargeItem bool) *bulk {
	kinds := slices.Repeat([]string{"paid"}, bulkItems)
	b := &bulk{eventsOf(bulkKey, gateStruck, kinds...), eventsOf("job", gateStruck, kinds...)}
	// So the first batch has events on both sides of the bad one.
	b.Events[2].Gate = gateOpen
	if hasLargeItem {
		b.Events[bulkItems-3].Size, b.Jobs[bulkItems-3].Size = largeBytes, largeBytes
	}
	return b
}

var bulkRule = rule{name: "publish_many says what is stored", page: "docs/guide/publish-many.md", isGrave: true}

// checkBulk compares what the calls have said with what has arrived. The rules
// for subscribers see to it that the stored events arrive, and in order.
func (j *judge) checkBulk() {
	planned := j.plan.Topic.Bulk
	if planned == nil {
		return
	}
	var gap string // an event that is not stored. All have the same key
	for _, item := range slices.Concat(planned.Events, planned.Jobs) {
		lines := j.diary.where(func(e event) bool { return e.Label == item.Label })
		told := lines.all("event stored", "event unknown", "event unstored", "job stored", "job unknown", "job unstored")
		if len(told) == 0 {
			continue // the publisher has failed, which is a finding already
		}
		noun, fate, _ := strings.Cut(told[0].What, " ")
		jobs := j.jobsFor(bulkTask, item.Label)
		accuse := func(format string, args ...any) *finding {
			return j.add(finding{rule: &bulkRule, text: fmt.Sprintf("the %s %s is reported as %s, but ", noun, item.Label, fate) + fmt.Sprintf(format, args...)})
		}
		if noun == "event" && fate == "unstored" {
			gap = item.Label
		}
		switch {
		case noun == "event" && fate == "stored" && gap != "":
			accuse("%s before it is not", gap)
		case fate == "unstored" && len(lines.all("event begins", "followed")) > 0:
			accuse("it has arrived")
		case fate == "stored" && item.Size > 0:
			accuse("it is too large for the broker")
		case fate != "stored" && !j.disturbance.stallsCalls && !j.hasLargeItem:
			// Here and in the next case, a slow machine may have made the call
			// time out.
			accuse("nothing was in its way: %s", told[0].Text).doubtIf(true)
		case fate == "unknown" && !j.disturbance.stallsCalls:
			accuse("the broker could always respond: %s", told[0].Text).doubtIf(true)
		case j.disturbance.losesData:
		case noun == "job" && fate == "stored" && jobs == 0:
			accuse("it has never run").doubtIf(j.isCutOff)
		case jobs > 1:
			accuse("it was stored twice")
		}
	}
}
