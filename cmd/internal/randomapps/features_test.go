//go:build linux

package randomapps

import (
	"encoding/json"
	"iter"
	"math/rand/v2"
	"slices"
	"strings"
)

// A feature is one or more words of the form scope.name=value, or scope.name
// for the value true. Options have Python's spelling. The scope body is what a
// task's function does: see plan_test.go. The empty feature is the default.
type feature string

// A dimension lists features of which an application or a task has at most one.
type dimension []feature

// appDimensions apply to all tasks of an application.
var appDimensions = []dimension{
	{`app.defaults={"attempts":2,"timeout":"3s"}`},
	{"app.replay_cache_bytes=1"},
	{"app.middleware app.version=v1"},
	{"worker.concurrency=1 worker.processes=2", "worker.max_jobs=60", "worker.embedded"},
	{"worker.work_ahead=false", "worker.prefetch=8"},
	{"worker.queue_order=listed"},
	{"worker.lease=" + longLease},
}

var taskDimensions = []dimension{
	{"task.attempts=1", "task.attempts=4 task.backoff=200ms task.backoff_max=300ms", "publish.attempts=2 publish.backoff=150ms publish.backoff_max=1s"},
	{"task.timeout=3s", "task.timeout=3s task.timeout_per_step=false"},
	{"task.soft_timeout=2s"},
	{"task.at_most_once"},
	{"task.reject_on", "task.retry_on"},
	{"task.ignore_result"},
	{"task.on_dead task.on_cancel"},
	{"task.strict=false"},
	{"task.priority=high task.cost=3 task.free_wakes task.inherit_key=false", "publish.priority=low publish.cost=2"},
	{"task.expires=2s", "publish.expires=1h"},
	{"publish.delay=1s", "publish.at=1000", "publish.late"},
	{
		"publish.key", "publish.id", "publish.unique", "publish.unique publish.replace",
		"publish.unique publish.if_running=join publish.signal", "publish.unique publish.if_running=cancel",
	},
	{
		"queue.order=key", "queue.max_running=8", "queue.max_started=8", "queue.max_running_per_key=1 queue.fair=1",
		"queue.max_rate=50/s queue.max_burst=20 queue.max_rate_per_key=20/s queue.max_burst_per_key=3",
	},
	{"step.attempts=2 step.backoff=100ms step.backoff_max=200ms", "step.at_most_once"},
	{"step.timeout=2s"},
	{"step.metered step.numbered step.input=7"},
	{"body.async", "body.stubborn"},
	{"body.steps=none", "body.steps=parallel"},
	{"body.pace=quick", "body.pace=outlasts", "body.pace=slow", "body.pace=overruns"},
	{"body.fail=once", "body.fail=always", "body.fail=reject", "body.fail=later", "body.fail=release"},
	{"body.catch"},
	{"body.call=wait", "body.call=signal", "body.call=ask", "body.call=call", "body.call=map", "body.call=first", "body.call=restart"},
	{"body.call_first"},
	{"child.fails", "child.parent_stream", "child.at_most_once child.timeout=3s"},
	{"body.write"},
	{"body.large"},
	{"body.subprocess"},
	{"body.report"},
}

func dimensionsOf(language string) (ofApps, ofTasks []dimension) {
	if language == celery {
		return celeryAppDimensions, celeryTaskDimensions
	}
	return appDimensions, taskDimensions
}

// conflicts has the features that are never drawn together, by the beginning of
// one of their words. A language counts as a feature.
var conflicts = []struct{ one, others, because string }{
	{"language.go", "task.soft_timeout body.async worker.processes worker.max_jobs worker.embedded", "Go lacks them"},
	{"language.typescript", "task.soft_timeout body.async worker.prefetch", "TypeScript lacks them"},
	{"language.python", "worker.prefetch", "Python lacks it"},
	{"worker.queue_order", "language.go language.typescript", "they have slots for each queue"},
	{"task.soft_timeout", "body.async", "the library refuses it"},
	{"task.at_most_once", "body.call= step.metered", "such a task cannot wait"},
	{"body.steps=none", "step.", "there is no step to have the options"},
	{"child.", "body.call=wait body.call=signal body.call=ask body.call=restart task.at_most_once", "there is no child"},
	{"worker.concurrency=1", "body.pace=slow body.pace=overruns", "one after the other they take minutes"},
	{"body.call=chord", "task.ignore_result", "Celery would wait for that result for ever"},
}

func (f feature) has(prefix string) bool { return strings.Contains(" "+string(f), " "+prefix) }

// options yields each scope.name with its value.
func (f feature) options() iter.Seq2[string, any] {
	return func(yield func(string, any) bool) {
		for word := range strings.FieldsSeq(string(f)) {
			name, text, hasValue := strings.Cut(word, "=")
			var value any = true
			if hasValue && json.Unmarshal([]byte(text), &value) != nil {
				value = text
			}
			if !yield(name, value) {
				return
			}
		}
	}
}

// excluded has the pairs of features that conflicts describes.
var excluded = func() map[[2]feature]bool {
	all := slices.Concat(slices.Concat(appDimensions, taskDimensions, celeryAppDimensions, celeryTaskDimensions)...)
	for _, language := range languages {
		all = append(all, languageFeature(language))
	}
	pairs := map[[2]feature]bool{}
	for _, c := range conflicts {
		for _, a := range all {
			for _, b := range all {
				if a.has(c.one) && slices.ContainsFunc(strings.Fields(c.others), b.has) {
					pairs[pairOf(a, b)] = true
				}
			}
		}
	}
	return pairs
}()

func languageFeature(language string) feature { return feature("language." + language) }

func pairOf(a, b feature) [2]feature { return [2]feature{min(a, b), max(a, b)} }

// A row has the features of an application or of a task.
type row []feature

func (r row) String() string {
	var words []string
	for _, f := range r {
		words = append(words, strings.Fields(string(f))...)
	}
	return strings.Join(words, " ")
}

func (r row) has(prefix string) bool { return feature(r.String()).has(prefix) }

func (r row) allows(f feature) bool {
	return !slices.ContainsFunc(r, func(other feature) bool { return excluded[pairOf(f, other)] })
}

// scope returns the options of one scope by name.
func (r row) scope(scope string) fields {
	found := fields{}
	for name, value := range feature(r.String()).options() {
		if name, ok := strings.CutPrefix(name, scope+"."); ok {
			found[name] = value
		}
	}
	return found
}

// pairs yields the pairs of its features.
func (r row) pairs() iter.Seq[[2]feature] {
	return func(yield func([2]feature) bool) {
		for i, a := range r {
			for _, b := range r[:i] {
				if !yield(pairOf(a, b)) {
					return
				}
			}
		}
	}
}

func withoutDefaults(r row) row { return slices.DeleteFunc(r, func(f feature) bool { return f == "" }) }

// choice is a feature, or the default, of the dimension with that index.
type choice struct {
	dimension int
	feature   feature
}

// cover returns rows in which each allowed pair of choices occurs. Each row
// begins with a pair that is still missing, and then greedily adds the choices
// that complete most other pairs.
func cover(dimensions []dimension, given row, rng *rand.Rand) (rows []row) {
	choices := make([][]choice, len(dimensions))
	var wanted [][2]choice
	isMissing := map[[2]choice]bool{}
	for i, d := range dimensions {
		for _, f := range append(dimension{""}, d...) {
			if given.allows(f) {
				choices[i] = append(choices[i], choice{i, f})
			}
		}
		for _, a := range choices[i] {
			for _, b := range slices.Concat(choices[:i]...) {
				if !excluded[pairOf(a.feature, b.feature)] {
					wanted = append(wanted, [2]choice{a, b})
					isMissing[[2]choice{a, b}], isMissing[[2]choice{b, a}] = true, true
				}
			}
		}
	}
	for _, next := range rng.Perm(len(wanted)) {
		first := wanted[next]
		if !isMissing[first] {
			continue
		}
		chosen, r := first[:], row{first[0].feature, first[1].feature}
		for _, i := range rng.Perm(len(dimensions)) {
			if i == first[0].dimension || i == first[1].dimension {
				continue
			}
			best, bestGain := choice{}, -1
			for _, k := range rng.Perm(len(choices[i])) {
				c := choices[i][k]
				gain := count(chosen, func(other choice) bool { return isMissing[[2]choice{c, other}] })
				if gain > bestGain && r.allows(c.feature) {
					best, bestGain = c, gain
				}
			}
			chosen, r = append(chosen, best), append(r, best.feature)
		}
		for _, a := range chosen {
			for _, b := range chosen {
				delete(isMissing, [2]choice{a, b})
			}
		}
		slices.Sort(r)
		rows = append(rows, withoutDefaults(r))
	}
	return rows
}

// drawTasks covers all pairs. Those rows have so many features that one often
// hides another, for example by ending the job early. So it adds some with few.
func drawTasks(dimensions []dimension, app row, rng *rand.Rand) []row {
	const sparseRows = 24
	rows := cover(dimensions, app, rng)
	for range sparseRows {
		var r row
		for _, d := range dimensions {
			if f := d[rng.IntN(len(d))]; rng.IntN(4) == 0 && app.allows(f) && r.allows(f) {
				r = append(r, f)
			}
		}
		rows = append(rows, r)
	}
	return rows
}

func count[T any](items []T, matches func(T) bool) (n int) {
	for _, item := range items {
		if matches(item) {
			n++
		}
	}
	return n
}
