//go:build linux

package randomapps

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

type fields = map[string]any

// A gate is a file whose creation lets functions and publishers continue. So a
// disturbance meets the jobs at the same place on a machine of any speed.
const (
	gateOpen   = "plan.json"
	gateStruck = "struck"
	gateHealed = "healed"
)

const (
	shortLease = "5s"
	longLease  = "40s"
	grace      = time.Second
	// outage is longer than shortLease and all timeouts.
	outage     = 7 * time.Second
	largeBytes = 150_000
	// plainQueue has no limits. It also gets children and hooks.
	plainQueue = "default"
)

const firstPlan = "plan"

// plan is an application, as the programs in testdata/app read it.
type plan struct {
	// Name is firstPlan, "next" for the app's next release, "other" for the
	// other app, or "rival". The plan's file has that name.
	Name   string  `json:"name"`
	App    fields  `json:"app"`
	Worker fields  `json:"worker"`
	Tasks  []*task `json:"tasks"`
	Topic  *topic  `json:"topic"` // nil for a library without subscribers

	queues map[string]fields // their settings
}

type task struct {
	Name    string `json:"name"`
	Options fields `json:"options"`
	Async   bool   `json:"async"`
	Body    []op   `json:"body"`
	// A function's result is the label of its job, and Size dots.
	Size int `json:"size"`
	// When Gate is open, one job is published for each label, which is its only
	// argument. A child's label adds "-0" or "-1", and a restart adds "+".
	Gate    string   `json:"gate"`
	Labels  []string `json:"labels"`
	Publish fields   `json:"publish"`

	features row
}

// op is one statement of a task's function.
type op struct {
	// Do is "work" for a function that is no step, "parallel", or the name of a
	// call of the library.
	Do       string `json:"do"`
	Name     string `json:"name"`
	Options  fields `json:"options"`
	Catch    bool   `json:"catch"` // the task continues after StepFailed
	Branches []op   `json:"branches"`
	Child    string `json:"child"`

	// A function writes a chunk, runs the script, waits at the gate, sleeps the
	// first time, reports, writes another chunk, and fails or returns.
	Write    bool   `json:"write"`
	Script   string `json:"script"`
	Orphan   bool   `json:"orphan"` // it leaves the script running when it is told to stop
	Gate     string `json:"gate"`
	Ms       int    `json:"ms"`
	Stubborn bool   `json:"stubborn"` // it does not stop when it is told to
	Report   bool   `json:"report"`
	Fail     string `json:"fail"`
	Size     int    `json:"size"`
}

// newPlans returns nil for a next release or another app that the round lacks.
func newPlans(a application) (p, next, other, rival *plan) {
	app := a.app
	p = &plan{Name: firstPlan, App: app.scope("app"), Worker: fields{"concurrency": 128, "lease": shortLease, "grace": grace.String()}}
	p.queues = map[string]fields{plainQueue: {}}
	maps.Copy(p.Worker, app.scope("worker"))
	delete(p.Worker, "embedded")
	for i, r := range a.tasks {
		p.addTask(fmt.Sprint("t", i), app, r)
	}
	served := slices.Sorted(maps.Keys(p.queues))
	if a.subscribers != nil {
		next, other, rival = p.addTopic(a)
		served = append(served, sharedQueue, topicName)
	}
	if app.has("worker.queue_order") {
		p.Worker["queues"] = strings.Join(served, ",")
	}
	if app.has("language.celery") {
		p.adaptToCelery()
	}
	return p, next, other, rival
}

// isSupervised reports whether the worker runs its jobs in other processes.
func isSupervised(app row) bool {
	return !app.has("language.go") && !app.has("worker.embedded") && !app.has("worker.pool")
}

func (p *plan) addTask(name string, app, r row) {
	body := r.scope("body")
	text := func(name string) string { s, _ := body[name].(string); return s }
	t := &task{Name: name, Options: r.scope("task"), Async: r.has("body.async"), features: r}
	p.Tasks = append(p.Tasks, t)
	t.planPublishes()
	t.Options["queue"] = plainQueue
	if settings := r.scope("queue"); len(settings) > 0 {
		queue := slices.Min(slices.Collect(maps.Keys(settings)))
		t.Options["queue"], p.queues[queue] = queue, settings
	}
	if r.has("body.large") {
		t.Size = largeBytes
	}

	quick := op{Do: "step", Gate: gateOpen, Options: fields{}, Write: r.has("body.write")}
	main := quick
	main.Name, main.Options, main.Size, main.Fail = "main", r.scope("step"), t.Size, text("fail")
	main.Catch, main.Stubborn, main.Report = r.has("body.catch"), r.has("body.stubborn"), r.has("body.report")
	main.Gate = cmp.Or(map[string]string{"quick": gateOpen, "outlasts": gateHealed}[text("pace")], gateStruck)
	switch text("pace") {
	case "slow": // each step is within the timeouts, but their sum is not
		quick.Ms, main.Ms = 1200, 1200
	case "overruns":
		main.Ms = 4000
	}
	if r.has("body.subprocess") {
		main.Script = fmt.Sprintf(`until [ -e %s ]; do sleep 0.5; done; echo "$0" >>diary`, main.Gate)
		// Only the worker command ends what a job leaves behind, and only when
		// it has stopped the whole job.
		main.Orphan = isSupervised(app) && !r.has("step.timeout") && !r.has("body.steps=parallel")
	}
	named := func(o op, name string) op { o.Name = name; return o }
	if app.has("language.celery") {
		body["steps"] = "none"
	}
	switch text("steps") {
	case "none":
		main.Do = "work"
		t.Body = []op{main}
	case "parallel":
		side := named(quick, "side")
		side.Gate = gateStruck
		t.Body = []op{{Do: "parallel", Branches: []op{main, side}}, named(quick, "after")}
	default:
		t.Body = []op{named(quick, "before"), main, named(quick, "after")}
	}

	if text("call") == "" {
		return
	}
	call := op{Do: text("call"), Name: "call", Ms: 500, Catch: main.Catch, Options: fields{}}
	if !slices.Contains([]string{"wait", "signal", "ask", "restart"}, call.Do) {
		call.Child = p.addChild(t)
		if r.has("child.parent_stream") {
			call.Options["parent_stream"] = true
		}
	}
	if r.has("body.call_first") {
		t.Body = append([]op{call}, t.Body...)
	} else {
		t.Body = append(t.Body, call)
	}
}

// planPublishes plans a second job wherever an option relates two of them.
func (t *task) planPublishes() {
	t.Publish, t.Gate, t.Labels = t.features.scope("publish"), gateOpen, []string{t.Name + "a"}
	if t.Publish["signal"] != nil {
		t.Publish["signal"] = []any{"call", true}
	}
	if t.Publish["late"] != nil {
		t.Gate = gateStruck
		delete(t.Publish, "late")
	}
	if t.features.has("queue.order") || t.features.has("queue.max_running_per_key") {
		t.Publish["key"] = true
	}
	for _, option := range []string{"key", "id", "unique"} {
		if t.Publish[option] != nil {
			t.Publish[option], t.Labels = t.Name, []string{t.Name + "a", t.Name + "b"}
		}
	}
}

func (p *plan) addChild(parent *task) string {
	work := op{Do: "work", Name: "main", Gate: gateStruck, Write: parent.features.has("child.parent_stream")}
	options := fields{"queue": plainQueue}
	if parent.features.has("child.at_most_once") {
		maps.Copy(options, parent.features.scope("child"))
	}
	if parent.features.has("child.fails") {
		work.Fail = "reject"
	}
	p.Tasks = append(p.Tasks, &task{
		Name: parent.Name + "child", Options: options, Body: []op{work}, Size: parent.Size, Gate: gateOpen, Labels: []string{},
	})
	return parent.Name + "child"
}

// taskOf returns the task that runs the job with a label.
func (p *plan) taskOf(label string) *task {
	name := label[:strings.IndexAny(label, "ab")]
	if strings.Contains(label, "-") {
		name += "child"
	}
	for _, t := range p.Tasks {
		if t.Name == name {
			return t
		}
	}
	panic("no task has the label " + label)
}

// op returns the statement with a name, which may be numbered.
func (t *task) op(name string) op {
	name, _, _ = strings.Cut(name, "#")
	for _, o := range t.Body {
		for _, o := range append([]op{o}, o.Branches...) {
			if o.Name == name {
				return o
			}
		}
	}
	return op{}
}

// option returns the value that applies to the task's jobs, or nil.
func (p *plan) option(t *task, name string) any {
	defaults, _ := p.App["defaults"].(fields)
	return cmp.Or(t.Publish[name], t.Options[name], defaults[name])
}

// duration returns 0 for an option that is not set.
func duration(option any) time.Duration {
	text, _ := option.(string)
	d, _ := time.ParseDuration(text)
	return d
}

func (t *task) queue() string { return t.Options["queue"].(string) }
