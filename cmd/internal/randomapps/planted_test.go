//go:build linux

package randomapps

import (
	"cmp"
	"slices"
	"strings"
	"testing"
)

// plantedEvidence returns a round in which the events k.0 to k.2 are stored,
// and the subscriber s has made some calls. A call is a list of words such as
// "handled:k.0", and has begun each event that it names. The word "dead:k.0"
// stands alone.
func plantedEvidence(features feature, calls string, edits ...edit) *evidence {
	p := &plan{Name: firstPlan, App: fields{"name": "shop"}, Worker: fields{"lease": longLease}}
	p.Topic = newTopic(gateOpen, map[string]row{"s": {features}})
	e := &evidence{plan: p, launched: []*plan{p}}
	add := func(line event) {
		line.Plan, line.Kind, line.line = firstPlan, "paid", len(e.diary)+1
		e.diary = append(e.diary, line)
	}
	for _, what := range []string{"launch", "disturbed", gateHealed} {
		add(event{What: what})
	}
	for _, label := range []string{"k.0", "k.1", "k.2"} {
		add(event{What: "event publish", Label: label})
		add(event{What: "event stored", Label: label, Text: label})
	}
	for i, call := range strings.Split(calls, ",") {
		var ends []event
		for word := range strings.FieldsSeq(call) {
			what, label, _ := strings.Cut(word, ":")
			label, id, _ := strings.Cut(label, "=")
			line := event{What: "event begins", Name: "s", Label: label, Run: strings.Repeat("r", i+1), Text: cmp.Or(id, label), Values: []string{label}}
			if what != "dead" {
				add(line)
			}
			if line.What = "event " + what; what != "begins" {
				ends = append(ends, line)
			}
		}
		for _, end := range ends {
			add(end)
		}
	}
	return edited(e, edits)
}

// Goal: the rules for subscribers find the faults that they are for, and accept
// what the manual allows.
func TestPlantedFaultsOfSubscribers(t *testing.T) {
	const (
		inRuns   = "body.batch subscriber.order=key subscriber.one_per_key=false"
		byEvent  = "body.batch body.fail=once body.by=event"
		ordered  = inRuns + " " + byEvent
		poisoned = "body.batch body.fail=always subscriber.attempts=2"
	)
	for _, c := range []struct {
		name     string
		features feature
		calls    string
		rule     string // a part of its name. It is empty if all is well
	}{
		{"one batch", inRuns, "handled:k.0 handled:k.1 handled:k.2", ""},
		{"a lost event", "", "handled:k.0, handled:k.2", "every event"},
		{"a new id", "", "handled:k.0, failed:k.1, handled:k.1=other, handled:k.2", "keeps its id"},
		{"a repeat", "", "handled:k.0, handled:k.1, handled:k.1, handled:k.2", "repeats"},
		{"a large batch", "body.batch subscriber.size=2", "handled:k.0 handled:k.1 handled:k.2", "limits"},
		{"a call after a rollback", byEvent, "undone:k.0 failed:k.1 undone:k.2, handled:k.0 handled:k.2, handled:k.1", ""},
		{"an ack after a rollback", byEvent, "undone:k.0 failed:k.1 undone:k.2, handled:k.1", "every event"},
		{"a death by another's failure", byEvent + " subscriber.reject_on", "failed:k.1 undone:k.2, dead:k.1, dead:k.2, " + handlesAll, "only bad"},
		{"disorder in a batch", ordered, "handled:k.0 handled:k.2 handled:k.1", "order"},
		{"a release behind a failure", ordered, "handled:k.0 failed:k.1 handled:k.2, handled:k.1 handled:k.2", ""},
		{"an ack behind a failure", ordered, "handled:k.0 failed:k.1 handled:k.2, handled:k.1", "every event"},
		{"a half behind a failure", ordered, "handled:k.0, failed:k.1, handled:k.2, handled:k.1", "order"},
		{"a retried dead event at the end of a batch", poisoned + " " + inRuns, "handled:k.0, failed:k.1, dead:k.1, handled:k.2 failed:k.1, dead:k.1", ""},
		{"a split", poisoned, "begins:k.0 failed:k.1 begins:k.2, handled:k.0, failed:k.1, handled:k.2, dead:k.1", ""},
		{"a death in company", poisoned, "begins:k.0 failed:k.1, failed:k.1, dead:k.0, dead:k.1, handled:k.0 handled:k.2", "only bad"},
		{"an acknowledged poison event", poisoned, "handled:k.0, failed:k.1, handled:k.2", "only bad"},
	} {
		var broken []string
		for _, f := range plantedEvidence(c.features, c.calls).judge() {
			broken = append(broken, f.rule.name)
		}
		broken = slices.Compact(broken)
		if c.rule == "" && len(broken) > 0 || c.rule != "" && (len(broken) != 1 || !strings.Contains(broken[0], c.rule)) {
			t.Errorf("%s: the broken rules are %q, want %q", c.name, broken, c.rule)
		}
	}
}

// Goal: a kill during an event's last attempt explains its death, although the
// dead letter has the error of an earlier attempt. It explains no reject.
func TestDeathAfterKill(t *testing.T) {
	for text, isAllowed := range map[string]bool{"attempts: planned": true, "rejected: planned": false} {
		killed := func(e *evidence) {
			e.disturbance.killsProcesses = true
			e.diary[slices.IndexFunc(e.diary, func(line event) bool { return line.What == "event dead" })].Text = text
		}
		const calls = "begins:k.0 failed:k.1, dead:k.1, handled:k.0 handled:k.2"
		findings := plantedEvidence("body.batch body.fail=always subscriber.attempts=2", calls, killed).judge()
		if (len(findings) == 0) != isAllowed {
			t.Errorf("a death with %q has %d findings", text, len(findings))
		}
	}
}
