//go:build linux

package randomapps

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/wire/api"
)

// A forgery is an invented round that breaks a rule.
type forgery struct {
	accusation  string // a part of the finding's text
	failsAtOnce bool
	round       *evidence
}

const atOnce, ifRepeated = true, false

// These are parts of scripts for forge, and calls for plantedEvidence.
const (
	succeeds       = "start t0a; begin main; end main; got main; return; settled done"
	fails          = `start t0a; begin main; fail main; raise {"Text":"planned"}`
	overlaps       = "start t0a; start t0b; begin t0a main"
	ofCelery       = "language.celery "
	celeryResult   = `result t0a SUCCESS {"Text":"t0a 3"}`
	celerySucceeds = "start t0a; return; " + celeryResult
	handlesAll     = "handled:k.0, handled:k.1, handled:k.2"
	skipsOne       = "handled:k.0, handled:k.2"
	poison         = "body.fail=always subscriber.attempts=2"
)

func taskForgeries() []forgery {
	dead := withState(api.JobDead, "failed")
	return []forgery{
		{"but it is cancelled", atOnce, forge("", "published t0a", withState(api.JobCancelled, "too_late"))},
		{"does not know it", atOnce, forge("", "published t0a")},
		{"does not know it", atOnce, forge("", "published t0a", cutOff)},
		{"does not know it", atOnce, forge("", "published t0a; disturbed; healed", under("promotion"))},
		{"is still ready", atOnce, forge("", "published t0a", withState(api.JobReady, ""))},
		{"is still ready", ifRepeated, forge("", "published t0a", withState(api.JobReady, ""), cutOff)},
		{"after it was cancelled", ifRepeated, forge("", "cancel t0a cancelled; start +31ms; return", under("cancel"))},
		{"after it was cancelled", ifRepeated, forge("worker.work_ahead=false", "cancel t0a cancelled; "+succeeds, under("cancel"))},
		{"publish was refused", atOnce, forge("", `refused t0a {"Text":"max_stored_bytes"}; `+succeeds)},
		{"stored a second time", atOnce, forge("", succeeds+`; start {"Job":"copy"}`)},
		{"the id of another job", atOnce, forge("publish.id", succeeds+"; start t0b; return")},
		{"does not stop", ifRepeated, forge("", succeeds, func(e *evidence) { e.troubles = []string{"a worker does not stop"} })},

		{"in place of", atOnce, forge("", `start t0a; got main {"Values":["t0b 3"]}; return`)},
		{"has never returned", atOnce, forge("", "start t0a", withState(api.JobDone, ""))},
		{"has no result", atOnce, forge("", succeeds, withJob(func(b *job) { b.Result = nil }))},
		{"has no result", atOnce, forge("", succeeds, withJob(func(b *job) { b.Result, b.ResultDropped = nil, true }), under("quota"))},
		{"no run has returned", atOnce, forge("", succeeds, withJob(func(b *job) { b.Result = new("t0b 3") }), cutOff)},
		{"caller was told dead", atOnce, forge("", succeeds+"; result dead")},
		{"caller was told done", atOnce, forge("", succeeds+`; result done {"Text":"t0b"}`)},
		{"caller was told dead", ifRepeated, forge("", succeeds+"; result dead", under("promotion"))},

		{"was saved, but begins again", ifRepeated, forge("", "start t0a; begin main; end main; got main; raise; "+succeeds)},
		{"and begins again", ifRepeated, forge("", "start t0a; begin main; end main; raise; "+succeeds)},

		{"the task runs again", atOnce, forge("task.at_most_once", "start t0a; begin main; disturbed; healed; "+succeeds, under("kill"))},
		{"the task runs again", ifRepeated, forge("task.at_most_once", fails+"; "+succeeds, under("promotion"))},
		{"the step runs again", atOnce, forge("step.at_most_once", "start t0a; begin main; disturbed; healed; "+succeeds, under("kill"))},
		{"the step runs again", ifRepeated, forge("step.at_most_once", fails+"; "+succeeds, under("promotion"))},
		{"its outcome is known", atOnce, forge("step.at_most_once", `start t0a; begin main; start; failed main {"Text":"interrupted"}`)},

		{"the one before it is still at work", ifRepeated, forge("", `start t0a; start; begin main {"Run":"1.1"}`)},

		{"attempt 1 has failed", ifRepeated, forge("", `start t0a; raise {"Text":"connection reset"}; `+succeeds)},
		{"it is dead: ", ifRepeated, forge("", "published t0a", dead)},
		{"main fails in line", ifRepeated, forge("", `start t0a; failed main {"Text":"connection reset"}`)},

		{"after 10ms of its own and 0s of waiting", ifRepeated, forge("task.timeout=3s", `start t0a; raise +10ms {"Text":"timed out"}`)},
		{"3s of waiting", ifRepeated, forge("task.timeout=3s", `start t0a; disturbed; raise +3s {"Text":"timed out"}; healed`, under("restart"))},
		{"a step is cut off", ifRepeated, forge("task.timeout=3s body.pace=slow", `start t0a; begin after +2400ms; cut after +600ms {"Text":"timed out"}`)},
		{"its lease has expired", ifRepeated, forge("", "start t0a; "+succeeds, withJob(func(b *job) { b.Runs[0].Outcome = "lease_expired" }))},

		{"once too often", ifRepeated, forge("task.attempts=1 body.fail=always", fails+"; "+fails, dead)},
		{"after only 1 failures", ifRepeated, forge("body.fail=always", fails, dead)},
		{"step is given up", ifRepeated, forge("body.fail=always", `start t0a; begin main; fail main; failed main {"Text":"planned"}`)},
		{"should be retried", ifRepeated, forge("body.steps=none body.fail=always", fails, withState(api.JobDead, "rejected"))},

		{"2 times done", ifRepeated, forge("", succeeds+"; settled done")},
		{"has reported 1 retries", ifRepeated, forge("", succeeds+"; settled retrying")},
		{"last failure as a retry", ifRepeated, forge("task.attempts=1", fails+"; settled retrying", dead)},
		{"on_settled was not called", ifRepeated, forge("", "start t0a; return")},
		{"on_settled was not called", ifRepeated, forge("", "start t0a; return; disturbed; healed", under("crash"), supervised)},
		{"3 times done", ifRepeated, forge("", succeeds+"; disturbed; healed; settled t0a done; settled done", under("crash"), supervised)},

		{"its hook has not run", ifRepeated, forge("task.on_dead", fails, dead)},
		{"a hook was told dead", ifRepeated, forge("task.on_dead", succeeds+"; hook dead")},
		{"its hook runs in line", ifRepeated, forge("task.on_dead", "start t0a; hook dead; begin main", dead)},
		{"step main is done", ifRepeated, forge("task.on_dead", fails+`; hook dead {"Values":["main"]}`, dead)},
		{"was told only of", ifRepeated, forge("task.on_dead", fails+`; hook dead {"Begun":[]}`, dead)},

		{"of the same name or key is running", ifRepeated, forge("publish.unique", overlaps)},
		{"of the same name or key is running", ifRepeated, forge("queue.max_running_per_key=1", overlaps)},
		{"of the same key has ended", ifRepeated, forge("queue.order=key", "published t0a; start t0b; return; "+succeeds)},
		{"1 jobs of its queue are running", ifRepeated, forge("queue.max_running=1", overlaps)},
		{"while max_started", ifRepeated, forge("queue.max_started=1", overlaps)},
		{"while max_started", ifRepeated, forge("queue.max_started=1", fails+"; start t0b; return; "+succeeds)},
		{"before its delay", ifRepeated, forge("publish.delay=1s", "publish t0a; start +500ms")},

		{`has "one" twice`, ifRepeated, forge("body.write", succeeds, withChunks("one", "one"))},
		{"lacks the chunks", ifRepeated, forge("body.write", succeeds, withChunks("t0a main 1"))},
	}
}

func eventForgeries() []forgery {
	changed := withLines("k.1", func(e *event) { e.Values = []string{"k.2"} })
	launchedLate := func(e *evidence) {
		e.diary[0].What = "synced"
		followedBy(event{What: "launch", Plan: firstPlan})(e)
	}
	return []forgery{
		{"neither does any other", atOnce, plantedEvidence("", skipsOne)},
		{"neither does any other", ifRepeated, plantedEvidence("", skipsOne, cutOff)},
		{"neither does any other", atOnce, plantedEvidence(poison, skipsOne)},
		{"neither does any other", ifRepeated, plantedEvidence(poison, skipsOne+", dead:k.1")},
		{"another app has handled", atOnce, plantedEvidence("", handlesAll, withOtherApp)},
		{"another app has handled", atOnce, plantedEvidence("", handlesAll, withOtherApp, withLog("audit also has events/s: set shared_with"))},
		{"the app rival never gets", atOnce, plantedEvidence("", handlesAll, withFailedRival("connection refused"))},
		{"but it was published as", atOnce, plantedEvidence("", handlesAll, changed)},
		{"its type lacks the kind", atOnce, plantedEvidence(`subscriber.type=["refunded"]`, handlesAll)},
		{"older than its app", atOnce, plantedEvidence("subscriber.start=latest", handlesAll, launchedLate)},
		{`has the id "other"`, ifRepeated, plantedEvidence("", skipsOne+", handled:k.1=other")},
		{"the same id as", ifRepeated, plantedEvidence("", skipsOne+", handled:k.1=k.0")},
		{"and again in line", ifRepeated, plantedEvidence("", handlesAll+", handled:k.1")},
		{"before it has handled", ifRepeated, plantedEvidence("subscriber.order=key", skipsOne+", handled:k.1")},
		{"is dead before line", ifRepeated, plantedEvidence("", "dead:k.0, "+handlesAll)},
		{"but is not dead", ifRepeated, plantedEvidence(poison, skipsOne+", failed:k.1")},
		{"with size=2", ifRepeated, plantedEvidence("body.batch subscriber.size=2", "handled:k.0 handled:k.1 handled:k.2")},
		{"several events of one key", ifRepeated, plantedEvidence("body.batch subscriber.order=key", "handled:k.0 handled:k.1, handled:k.2")},
		{"runs 2 calls", ifRepeated, plantedEvidence("subscriber.concurrency=1", "begins:k.1, "+skipsOne,
			followedBy(event{What: "event handled", Name: "s", Label: "k.1", Run: "r", Plan: firstPlan}))},
		{"0 jobs have run", atOnce, plantedEvidence("body.starts", handlesAll, withRefund())},
		{"0 jobs have run", ifRepeated, plantedEvidence("body.starts", handlesAll, withRefund(), cutOff)},
		{"2 jobs have run", atOnce, plantedEvidence("body.starts", handlesAll, withRefund("one", "two"), cutOff)},
		{"logs: run groups delete", ifRepeated, plantedEvidence("", handlesAll, withLog("run groups delete events/s"))},
		{"logs: set shared_with", ifRepeated, plantedEvidence("", handlesAll, withLog("set shared_with for events/s"))},

		{"it has arrived", atOnce, plantedEvidence("", handlesAll, withBulkJob("unstored", 0, "one"))},
		{"k.1 before it is not", atOnce, plantedEvidence("", skipsOne, withBulkEvents("k.1"))},
		{"too large", atOnce, plantedEvidence("", handlesAll, withBulkJob("stored", largeBytes))},
		{"nothing was in its way", ifRepeated, plantedEvidence("", handlesAll, withBulkJob("unstored", 0))},
		{"could always respond", ifRepeated, plantedEvidence("", handlesAll, withBulkJob("unknown", largeBytes))},
		{"has never run", atOnce, plantedEvidence("", handlesAll, withBulkJob("stored", 0))},
		{"has never run", ifRepeated, plantedEvidence("", handlesAll, withBulkJob("stored", 0), cutOff)},
		{"stored twice", atOnce, plantedEvidence("", handlesAll, withBulkJob("stored", 0, "one", "two"))},
	}
}

func celeryForgeries() []forgery {
	const (
		neverRuns  = "published t0a; result PENDING"
		childTwice = celerySucceeds + "; start t0a-0; start; result PENDING"
	)
	dead := withState(api.JobDead, "rejected")
	return []forgery{
		{"is still ready", atOnce, forge(ofCelery, neverRuns, withState(api.JobReady, ""))},
		{"is still ready", ifRepeated, forge(ofCelery, neverRuns, withState(api.JobReady, ""), cutOff)},
		{"it has not returned", atOnce, forge(ofCelery+"worker.lease="+shortLease, neverRuns)},
		{"it has not returned", ifRepeated, forge(ofCelery, neverRuns, cutOff)},
		{"the task after it", atOnce, forge(ofCelery+"body.call=chain", celerySucceeds,
			followedBy(event{What: "result", Label: "t0a-0", Name: "PENDING"}))},
		{"starts 2 times after 1 runs", atOnce, forge(ofCelery+"body.call=chain", childTwice)},
		{"starts again", atOnce, forge(ofCelery, "start t0a; "+celerySucceeds)},
		{"starts again", ifRepeated, forge(ofCelery+"task.acks_late", "start t0a; "+celerySucceeds)},
		{"starts again", ifRepeated, forge(ofCelery+"task.acks_late body.call=chain", `start t0a {"Attempt":1}; `+childTwice)},
		{"dead after 1 runs", ifRepeated, forge(ofCelery, "start t0a; result FAILURE", dead)},
		{"no run has returned", atOnce, forge(ofCelery, `start t0a; return; result SUCCESS {"Text":"t0b 3"}`)},
		{"its job is dead", atOnce, forge(ofCelery, celerySucceeds, dead)},
		{"its job is dead", ifRepeated, forge(ofCelery+"worker.lease="+shortLease, celerySucceeds, dead)},
		{"it has failed, but", atOnce, forge(ofCelery, "start t0a; result FAILURE")},
		{"it has failed, but", ifRepeated, forge(ofCelery, "start t0a; result FAILURE", under("quota"))},
		{"it is revoked", atOnce, forge(ofCelery, "published t0a; result REVOKED")},
		{"stays PENDING", atOnce, forge(ofCelery, neverRuns)},
		{"before its countdown", ifRepeated, forge(ofCelery+"publish.countdown=1", "publish t0a; "+celerySucceeds)},
		{"after it was cancelled", ifRepeated, forge(ofCelery, "cancel t0a cancelled; "+celerySucceeds, under("cancel"))},
	}
}

var (
	ruleSource       = regexp.MustCompile(`\{name: "([^"]+)", page: `)
	accusationSource = regexp.MustCompile(`\baccuse\w*\((?:\w+, )?"([^"]+)"`)
	formatVerb       = regexp.MustCompile(`%[\\.+\d]*[a-z]`)
)

// inSource returns the first group of each match in the package's files. Unlike
// a list, the source cannot lack a new rule.
func inSource(t *testing.T, pattern *regexp.Regexp) (found []string) {
	files, _ := filepath.Glob("*.go") // the pattern is valid
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, match := range pattern.FindAllSubmatch(text, -1) {
			found = append(found, string(match[1]))
		}
	}
	if len(found) == 0 {
		t.Fatalf("nothing in the source matches %v", pattern)
	}
	return found
}

// Goal: each rule can make each of its accusations. Lost work, a false result
// and a forbidden second run fail the test the first time, unless a slow
// machine explains them.
func TestEveryAccusationHasAForgery(t *testing.T) {
	var made []finding
	forgeries := slices.Concat(taskForgeries(), eventForgeries(), celeryForgeries())
	for _, c := range forgeries {
		findings := c.round.judge()
		i := slices.IndexFunc(findings, func(f finding) bool { return strings.Contains(f.text, c.accusation) })
		if i < 0 {
			t.Errorf("no finding says %q: %v", c.accusation, findings)
			continue
		}
		made = append(made, findings[i])
		if got := failsTest(findings[i:i+1], nil); got != c.failsAtOnce {
			t.Errorf("%s: it fails the test the first time: %v, want %v", findings[i].text, got, c.failsAtOnce)
		}
	}
	names, formats := inSource(t, ruleSource), inSource(t, accusationSource)
	for _, name := range names {
		if !slices.ContainsFunc(made, func(f finding) bool { return f.rule.name == name }) {
			t.Errorf("no forgery breaks the rule %q", name)
		}
	}
	for _, format := range formats {
		pattern := regexp.MustCompile(formatVerb.ReplaceAllString(regexp.QuoteMeta(format), ".*") + "$")
		if !slices.ContainsFunc(made, func(f finding) bool { return pattern.MatchString(f.text) }) {
			t.Errorf("no forgery causes the accusation %q", format)
		}
	}
	t.Logf("%d rules, %d accusations, %d forgeries", len(names), len(formats), len(forgeries))
}

// Goal: the judge accepts what the manual allows, so a forgery fails because of
// its fault and not because it is invented.
func TestHonestRoundsPass(t *testing.T) {
	const second = "; start t0b; begin main; end main; return; settled done"
	for name, round := range map[string]*evidence{
		"a job":        forge("task.at_most_once step.at_most_once", "published t0a; "+succeeds+`; result done {"Text":"t0a"}`),
		"a retry":      forge("body.fail=once", fails+"; settled retrying; "+succeeds),
		"a kill":       forge("", "start t0a; begin main; end main; disturbed; healed; "+succeeds, under("kill")),
		"a timeout":    forge("task.timeout=3s", `start t0a; begin main; raise +3s {"Text":"timed out"}; `+succeeds),
		"a hook":       forge("task.on_dead body.fail=reject", fails+`; settled dead; hook dead {"Begun":["main"]}`, withState(api.JobDead, "rejected")),
		"limits":       forge("queue.order=key queue.max_running=1 queue.max_started=1 publish.unique", fails+"; "+succeeds+second),
		"two places":   forge("queue.max_started=2", fails+second+"; "+succeeds),
		"a prefetch":   forge("", "cancel t0a cancelled; start +30ms; return; settled done", under("cancel")),
		"a delay":      forge("publish.delay=1s", "publish t0a; published +1s; "+succeeds),
		"a stream":     forge("body.write", succeeds, withChunks("t0a main 1", "t0a main 2")),
		"events":       plantedEvidence("subscriber.order=key subscriber.concurrency=1 body.starts", handlesAll, withRefund("one")),
		"a crash":      forge("", succeeds+"; disturbed; healed; settled t0a done", under("crash"), supervised),
		"sharing":      plantedEvidence(`subscriber.shared_with=["audit"]`, handlesAll, withOtherApp),
		"a rival":      plantedEvidence("", handlesAll, withFailedRival("events/s belongs to the app shop: set shared_with")),
		"a last item":  plantedEvidence("", "handled:k.0, handled:k.1", withBulkEvents("k.2")),
		"publish_many": plantedEvidence("", handlesAll, withBulkJob("stored", 0, "one")),
		"a large item": plantedEvidence("", handlesAll, withBulkJob("unstored", largeBytes)),
		"Celery":       forge(ofCelery+"body.call=chain", celerySucceeds+`; start t0a-0; return; result SUCCESS {"Text":"t0a-0 5"}`),
		"a late retry": forge(ofCelery+"body.fail=once worker.lease="+shortLease,
			`start t0a; begin main; disturbed; struck; healed; fail main; raise {"Text":"Retry: planned"}; result PENDING`,
			under("freeze"), withState(api.JobReady, "")),
	} {
		for _, f := range round.judge() {
			t.Errorf("%s: %s: %s", name, f.rule.name, f.text)
		}
	}
}

// verdict stands in for a test, and only records whether it has failed.
type verdict struct {
	testing.TB
	hasFailed bool
}

func (v *verdict) Errorf(string, ...any) { v.hasFailed = true }

func (v *verdict) Logf(string, ...any) {}

// failsTest reports whether the findings of a round fail the test, if each
// further round has the findings in again.
func failsTest(findings, again []finding) bool {
	var v verdict
	report(&v, application{}, 1, findings, func(application) []finding { return again })
	return v.hasFailed
}

// Goal: a late job fails the test only if it is late again, and never hides a
// lost one.
func TestLateJobsNeedASecondRound(t *testing.T) {
	late := forge("", "published t0a", withState(api.JobReady, ""), cutOff).judge()
	lost := forge("", "published t0a").judge()
	falseResult := forge("", succeeds+"; result dead").judge()
	for _, c := range []struct {
		name         string
		first, again []finding
		want         bool
	}{
		{"late once", late, nil, false},
		{"late twice", late, late, true},
		{"a lost job behind a late one", slices.Concat(late, lost), nil, true},
		{"a false result in the second round", late, falseResult, true},
	} {
		if got := failsTest(c.first, c.again); got != c.want {
			t.Errorf("%s: the test fails: %v, want %v", c.name, got, c.want)
		}
	}
}
