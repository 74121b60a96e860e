//go:build linux

package randomapps

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
)

const (
	eventsPage   = "docs/guide/consuming.md"
	failuresPage = "docs/guide/event-failures.md"
)

// An eventRule is a promise of the manual about each subscriber.
type eventRule struct {
	rule
	check func(*judge, *subscription)
}

var eventRules = []eventRule{
	{rule{name: "each app's subscriber gets every event since its start", page: eventsPage + "#subscribe", isGrave: true}, (*judge).checkDelivery},
	{rule{name: "a handler gets only the events that it has asked for", page: eventsPage + "#subscribe", isGrave: true}, (*judge).checkArrivals},
	{rule{name: "an event keeps its id", page: eventsPage + "#subscribe"}, (*judge).checkEventIDs},
	{rule{name: "no event repeats without a cause", page: eventsPage + "#subscribe"}, (*judge).checkEventRepeats},
	{rule{name: "the events of a key keep their order", page: failuresPage + "#keep-a-strict-order"}, (*judge).checkEventOrder},
	{rule{name: "only bad events die", page: failuresPage + "#watch-the-lag-and-retry-dead-events"}, (*judge).checkDeaths},
	{rule{name: "a subscriber keeps its limits", page: eventsPage + "#subscribe"}, (*judge).checkSubscriberLimits},
	{rule{name: "an event starts its task once", page: "docs/guide/event-workflows.md", isGrave: true}, (*judge).checkStartedTasks},
	{rule{name: "warnings spare correct subscribers", page: eventsPage + "#subscribe"}, (*judge).checkFalseAlarms},
}

// subscription is the evidence about one group. The plans that declare it give
// it the same options, as far as the judge is concerned.
type subscription struct {
	subscriber
	plans []*plan // those that have run and declare it
	diary diary   // the lines with its name
	calls map[string]diary
}

func newSubscription(s subscriber, d diary) *subscription {
	lines := d.named(s.Name)
	// With an order, the events behind a failed one of their key must come
	// again. So it does not count that the same call has handled them.
	// The labels do not give that order, because a dead event that is retried
	// comes after the later ones of its key.
	position := func(e event) int {
		return slices.IndexFunc(lines, func(b event) bool { return b.What == "event begins" && b.Run == e.Run && b.Label == e.Label })
	}
	isBehindFailure := func(e event) bool {
		return e.What == "event handled" && slices.ContainsFunc(lines.all("event failed"), func(failed event) bool {
			return failed.Run == e.Run && keyOf(failed.Label) == keyOf(e.Label) && position(failed) < position(e)
		})
	}
	counted := lines.where(func(e event) bool { return s.Options["order"] == nil || !isBehindFailure(e) })
	return &subscription{subscriber: s, diary: counted, calls: lines.calls()}
}

func (j *judge) checkEvents() {
	all := map[string]*subscription{}
	for _, p := range j.launched {
		if p.Topic == nil {
			return
		}
		for _, s := range p.Topic.Subscribers {
			if all[s.Name] == nil {
				all[s.Name] = newSubscription(s, j.diary)
			}
			all[s.Name].plans = append(all[s.Name].plans, p)
		}
	}
	for i := range eventRules {
		j.rule = &eventRules[i].rule
		for _, name := range slices.Sorted(maps.Keys(all)) {
			eventRules[i].check(j, all[name])
		}
	}
	j.checkBulk()
}

func (j *judge) accuseSubscriber(s *subscription, format string, args ...any) *finding {
	return j.add(finding{rule: j.rule, text: fmt.Sprintf("subscriber %s: ", s.Name) + fmt.Sprintf(format, args...)})
}

// appOf returns the app that a plan belongs to, by the name of its first plan.
func appOf(plan string) string {
	if plan == "next" {
		return firstPlan
	}
	return plan
}

// apps returns the plans that declare a subscriber, in one list for each app.
func (s *subscription) apps() (apps [][]*plan) {
	for _, name := range []string{firstPlan, "other", "rival"} {
		if plans := slices.DeleteFunc(slices.Clone(s.plans), func(p *plan) bool { return appOf(p.Name) != name }); len(plans) > 0 {
			apps = append(apps, plans)
		}
	}
	return apps
}

func (s *subscription) declaredBy(name string) *plan {
	if i := slices.IndexFunc(s.plans, func(p *plan) bool { return p.Name == name }); i >= 0 {
		return s.plans[i]
	}
	return nil
}

// finished returns the lines in which a handler has done all that it can for
// an event.
func (s *subscription) finished(label string) diary {
	lines := s.diary.about(s.Name, label)
	if s.isPoison(label) {
		return lines.all("event failed")
	}
	return lines.all("event handled")
}

// mayTimeOut reports whether a slow machine can make any call time out, even
// one whose handler goes on to return.
func (s *subscription) mayTimeOut() bool { return duration(s.Options["timeout"]) < patience }

// publishOf returns the line that precedes the publish of an event.
func (j *judge) publishOf(label string) event {
	if lines := j.diary.all("event publish").about("", label); len(lines) > 0 {
		return lines[0]
	}
	return event{} // a faulty publish_many may report an event that it has never read
}

// logLines returns the lines in the log of a plan that mention a subscriber.
func (j *judge) logLines(p *plan, s *subscription) []string {
	return slices.DeleteFunc(strings.Split(j.logs[p.Name], "\n"), func(line string) bool { return !strings.Contains(line, s.group()) })
}

func (j *judge) hasLogged(p *plan, s *subscription, word string) bool {
	return slices.ContainsFunc(j.logLines(p, s), func(line string) bool { return strings.Contains(line, word) })
}

func (j *judge) checkDelivery(s *subscription) {
	for _, plans := range s.apps() {
		if j.isTurnedAway(plans[0], s) {
			continue
		}
		var lost, taken []string
		for _, stored := range j.diary.all("event stored") {
			finished := s.finished(stored.Label)
			isOwn := func(e event) bool { return appOf(e.Plan) == appOf(plans[0].Name) }
			switch {
			case slices.ContainsFunc(finished, isOwn), !j.isOwed(s, stored), j.maySkip(s, stored.Kind):
			case len(finished) == 0:
				lost = append(lost, stored.Label)
			case s.Options["shared_with"] == nil:
				taken = append(taken, stored.Label)
			}
		}
		if len(lost) > 0 {
			// A poison event is retried only once, and a slow machine may use
			// up its attempts before the handler fails it.
			isGone := func(label string) bool { return !s.isPoison(label) || !s.diary.about(s.Name, label).has("event dead") }
			mayBeSlowness := j.isCutOff || !slices.ContainsFunc(lost, isGone)
			j.accuseSubscriber(s, "the app %s never gets %q, and neither does any other", plans[0].App["name"], lost).doubtIf(mayBeSlowness)
		}
		if len(taken) > 0 {
			j.accuseSubscriber(s, "the app %s never gets %q, which another app has handled", plans[0].App["name"], taken)
		}
	}
}

// isOwed reports whether an event was published after a subscriber's start, and
// has survived the disturbance.
func (j *judge) isOwed(s *subscription, stored event) bool {
	publish := j.publishOf(stored.Label)
	if j.disturbance.losesData && stored.line > j.disturbed.line && publish.line < j.healed.line {
		return false
	}
	if s.Options["start"] == "earliest" {
		return true
	}
	return slices.ContainsFunc(j.diary[:publish.line], func(e event) bool {
		// A promotion may also lose a group that was created too late.
		if s.declaredBy(e.Plan) == nil || j.disturbance.losesData && e.line > j.disturbed.line {
			return false
		}
		// Only the program that has started a worker can rely on it
		// immediately.
		return e.What == "synced" || e.What == "event begins" && e.Name == s.Name || e.What == "worker started" && e.Program == publish.Program
	})
}

// maySkip reports whether some worker of a subscriber may have skipped a kind
// of event. If its topic's type lacks the kind too, the subscriber must have
// asked for that, and the kind must be in its log.
func (j *judge) maySkip(s *subscription, kind string) bool {
	return slices.ContainsFunc(s.plans, func(p *plan) bool {
		isIgnored := s.Options["ignore_unknown"] != nil && j.hasLogged(p, s, kind)
		return !p.Topic.takes(s.subscriber, kind) && (slices.Contains(p.Topic.Kinds, kind) || isIgnored)
	})
}

// isTurnedAway reports whether the worker of a plan has failed before it got
// any event, with an error that names the subscriber and another app that has
// it.
func (j *judge) isTurnedAway(p *plan, s *subscription) bool {
	own := j.diary.where(func(e event) bool { return e.Plan == p.Name })
	return own.has("worker failed") && !own.has("event begins") && slices.ContainsFunc(s.plans, func(owner *plan) bool {
		return appOf(owner.Name) != appOf(p.Name) && j.hasLogged(p, s, owner.App["name"].(string))
	})
}

func (j *judge) checkArrivals(s *subscription) {
	launch := j.diary.all("launch").where(func(e event) bool { return s.declaredBy(e.Plan) != nil })[0]
	for _, e := range s.diary.all("event begins") {
		kind := j.publishOf(e.Label).Kind
		if e.Kind != kind || kind != tombstone && !slices.Equal(e.Values, []string{e.Label}) {
			j.accuseSubscriber(s, "in line %d, %s arrives as %s %q, but it was published as %s", e.line, e.Label, e.Kind, e.Values, kind)
		}
		if !s.declaredBy(e.Plan).Topic.takes(s.subscriber, kind) {
			j.accuseSubscriber(s, "in line %d, it gets %s, although its type lacks the kind %s", e.line, e.Label, kind)
		}
		if s.Options["start"] == "latest" && j.diary[:launch.line].about("", e.Label).has("event stored") {
			j.accuseSubscriber(s, "in line %d, it gets %s, which is older than its app", e.line, e.Label)
		}
	}
}

func (j *judge) checkEventIDs(s *subscription) {
	ids, labels := map[string]string{}, map[string]string{}
	for _, stored := range j.diary.all("event stored") {
		ids[stored.Label] = stored.Text // it is empty if the publisher has given none
	}
	for _, e := range s.diary.all("event begins") {
		if ids[e.Label] == "" {
			ids[e.Label] = e.Text
		}
		if e.Text == "" || e.Text != ids[e.Label] {
			j.accuseSubscriber(s, "in line %d, %s has the id %q, but it had %q before", e.line, e.Label, e.Text, ids[e.Label])
		}
		if other := labels[e.Text]; other != "" && other != e.Label {
			j.accuseSubscriber(s, "in line %d, %s has the same id as %s", e.line, e.Label, other)
		}
		labels[e.Text] = e.Label
	}
}

// mayBeUnsettled reports whether the broker may never have learnt the outcome
// of the call that has written a line.
func (j *judge) mayBeUnsettled(e event) bool {
	d := j.disturbance
	// A stalled machine lets short leases expire, and no history records that.
	if d.losesData || j.plan.Worker["lease"] == shortLease {
		return true
	}
	if appOf(e.Plan) != firstPlan { // the disturbances spare the workers of other apps
		return false
	}
	// A handler's process may also be killed for the sake of a task in it.
	isKilled := isSupervised(j.app) && slices.ContainsFunc(j.diary.all("start"), func(e event) bool { return !j.runs[e.Run].hasEnded() })
	isRetired := e.Plan == firstPlan && j.diary[:e.line].has("retired")
	return isKilled || isRetired || d.killsProcesses || d.name == "stop"
}

func (j *judge) checkEventRepeats(s *subscription) {
	for _, stored := range j.diary.all("event publish") {
		handled := s.diary.about(s.Name, stored.Label).all("event handled")
		for i := 1; i < len(handled); i++ {
			if !j.mayBeUnsettled(handled[i-1]) && !j.mayBeUnsettled(handled[i]) && !s.mayTimeOut() {
				j.accuseSubscriber(s, "it handles %s in line %d, and again in line %d", stored.Label, handled[i-1].line, handled[i].line)
			}
		}
	}
}

func keyOf(label string) string {
	key, _, _ := strings.Cut(label, ".")
	return key
}

func (j *judge) checkEventOrder(s *subscription) {
	if s.Options["order"] == nil || j.disturbance.losesData {
		return
	}
	for _, begin := range s.diary.all("event begins") {
		for _, earlier := range j.diary.all("event stored") {
			// A dead event lets the later ones pass.
			if keyOf(earlier.Label) != keyOf(begin.Label) || earlier.Label >= begin.Label || s.diary.about(s.Name, earlier.Label).has("event dead") {
				continue
			}
			isAhead := slices.ContainsFunc(s.calls[begin.Run], func(e event) bool { return e.Label == earlier.Label && e.line < begin.line })
			topic := s.declaredBy(begin.Plan).Topic
			isSkipped := (s.Options["ignore_unknown"] != nil || slices.Contains(topic.Kinds, earlier.Kind)) && !topic.takes(s.subscriber, earlier.Kind)
			if finished := s.finished(earlier.Label); len(finished) > 0 && finished[0].line > begin.line && !isAhead && !isSkipped {
				j.accuseSubscriber(s, "it begins %s in line %d, before it has handled %s", begin.Label, begin.line, earlier.Label)
			}
		}
	}
}

func (j *judge) checkDeaths(s *subscription) {
	isLimited := s.Options["attempts"] != 0.0
	for _, dead := range s.diary.all("event dead") {
		before := j.diary[:dead.line].about(s.Name, dead.Label)
		kind := j.publishOf(dead.Label).Kind
		isInvalid := slices.ContainsFunc(s.plans, func(p *plan) bool { return !slices.Contains(p.Topic.Kinds, kind) }) && s.Options["ignore_unknown"] == nil
		// In a batch, an event may lose its last attempt only when it fails
		// alone.
		alone := before.where(func(e event) bool { return len(s.calls[e.Run]) == 1 })
		hasFailed := alone.has("event failed") || s.By == "event" && before.has("event failed")
		// Neither a lost lease nor a killed process explains a death by the
		// handler's own error. But a dead letter keeps the last error that was
		// reported, which may be from an attempt before the lost one.
		isByHandler := strings.Contains(dead.Text, "planned") && (strings.HasPrefix(dead.Text, "rejected") || s.Options["attempts"] == 1.0)
		isLost := j.mayBeUnsettled(event{Plan: s.plans[0].Name, line: dead.line}) && !isByHandler
		isInterrupted := alone.has("event cut") || s.mayTimeOut() && len(alone) > 0 || isLost
		switch {
		case hasFailed && (s.Options["reject_on"] != nil || s.isPoison(dead.Label)):
		case (isInvalid || isInterrupted) && (isLimited || s.Options["retry_on"] != nil):
		default:
			j.accuseSubscriber(s, "%s is dead before line %d: %s", dead.Label, dead.line, dead.Text)
		}
	}
	for _, stored := range j.diary.all("event stored") {
		failed := s.finished(stored.Label)
		if s.isPoison(stored.Label) && len(failed) > 0 && j.isOwed(s, stored) && !s.diary.about(s.Name, stored.Label).has("event dead") {
			j.accuseSubscriber(s, "%s fails in line %d and never succeeds, but is not dead", stored.Label, failed[0].line)
		}
	}
}

const defaultBatchSize = 100.0

func (j *judge) checkSubscriberLimits(s *subscription) {
	size := cmp.Or(s.Options["size"], any(defaultBatchSize)).(float64)
	for _, id := range slices.Sorted(maps.Keys(s.calls)) {
		events, keys := s.calls[id], map[string]bool{}
		if len(events) > int(size) {
			j.accuseSubscriber(s, "the call in line %d has %d events with size=%v", events[0].line, len(events), size)
		}
		for _, e := range events {
			keys[keyOf(e.Label)] = true
		}
		if len(keys) < len(events) && s.hasOnePerKey() {
			j.accuseSubscriber(s, "the call in line %d has several events of one key, which it has not asked for", events[0].line)
		}
	}
	if limit, isSet := s.Options["concurrency"].(float64); isSet {
		j.checkConcurrency(s, int(limit))
	} else if s.Batch {
		j.checkConcurrency(s, 1)
	}
}

// checkConcurrency counts only the calls that have run to their end, because a
// worker may give up on any other.
func (j *judge) checkConcurrency(s *subscription, limit int) {
	ends := map[string]int{}
	for _, e := range s.diary.all("event handled", "event failed") {
		ends[e.Run] = e.line
	}
	begins := s.diary.all("event begins")
	for _, begin := range begins {
		running := map[string]bool{}
		for _, other := range begins {
			if other.Program == begin.Program && other.line <= begin.line && ends[other.Run] > begin.line {
				running[other.Run] = true
			}
		}
		if len(running) > limit {
			j.accuseSubscriber(s, "in line %d, one worker runs %d calls with concurrency=%v", begin.line, len(running), limit)
		}
	}
}

func (j *judge) checkStartedTasks(s *subscription) {
	if s.Starts == "" || j.disturbance.losesData {
		return
	}
	for _, handled := range s.diary.all("event handled") {
		if jobs := j.jobsFor(s.Starts, handled.Label); j.publishOf(handled.Label).Kind == "refunded" && jobs != 1 {
			j.accuseSubscriber(s, "it has handled %s in line %d, but %d jobs have run for it", handled.Label, handled.line, jobs).doubtIf(jobs == 0 && j.isCutOff)
		}
	}
}

// jobsFor counts the jobs of a task in sharedQueue that have run for a label.
func (j *judge) jobsFor(task, label string) int {
	jobs := map[string]bool{}
	for _, e := range j.diary.about(task, label) {
		jobs[e.Job] = true
	}
	return len(jobs)
}

var sharingAdvice = regexp.MustCompile(`(?i)shared_?with`)

func (j *judge) checkFalseAlarms(s *subscription) {
	isMistake := len(s.apps()) > 1 && s.Options["shared_with"] == nil
	for _, p := range j.launched {
		for _, line := range j.logLines(p, s) {
			if strings.Contains(line, "groups delete") || sharingAdvice.MatchString(line) && !isMistake {
				j.accuseSubscriber(s, "the app %s logs: %s", p.App["name"], line)
			}
		}
	}
}
