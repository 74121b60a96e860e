//go:build linux || darwin

package task_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/broker/brokertest"
	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/task"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

func panicOf(f func()) (value any) {
	defer func() { value = recover() }()
	f()
	return nil
}

// Goal: an option that contradicts its opposite is an error.
func TestOppositeOptions(t *testing.T) {
	for want, opt := range map[string]task.Options{
		"<nil>":                            {InheritKey: true, TimeoutPerStep: true},
		"both InheritKey and NoInheritKey": {InheritKey: true, NoInheritKey: true},
		"both TimeoutPerStep and NoTimeoutPerStep": {TimeoutPerStep: true, NoTimeoutPerStep: true},
	} {
		wantText(t, panicOf(func() { task.Define[sum, int]("add", opt) }), want)
	}
	for want, opt := range map[string]task.AppOptions{
		"<nil>":                                {HistorySteps: true},
		"both HistorySteps and NoHistorySteps": {HistorySteps: true, NoHistorySteps: true},
	} {
		wantText(t, panicOf(func() { task.NewApp(nil, opt) }), want)
	}
	app := task.NewApp(nil, task.AppOptions{})
	_, err := add.Publish(t.Context(), app, sum{}, task.PublishOptions{InheritKey: true, NoInheritKey: true})
	wantText(t, err, "both InheritKey and NoInheritKey")
}

// Goal: a history keeps the steps, unless the app turns that off.
func TestHistorySteps(t *testing.T) {
	c := brokertest.Start(t).Client()
	for i, test := range []struct {
		opt  task.AppOptions
		want string
	}{
		{task.AppOptions{}, "0"},
		{task.AppOptions{History: time.Hour}, "1"},
		{task.AppOptions{History: time.Hour, NoHistorySteps: true}, "0"},
		{task.AppOptions{HistorySteps: true}, "1"},
	} {
		settings := map[string]api.Uint64{}
		for _, s := range must(task.NewApp(c, test.opt).Queue(t.Context(), fmt.Sprint("q", i))).Settings {
			settings[s.Name] = api.Uint64(s.Value)
		}
		wantText(t, fmt.Sprint(settings["history_steps"], settings["replace_keeps_due"]), test.want+" 1")
	}
}

// Goal: once this library has saved a call, a worker that announces no level
// does not get the job.
func TestOlderWorkerGetsNoWorkflow(t *testing.T) {
	deploying(t, func(d *deployment) {
		d.run(making("a 1"))
		wantText(t, d.job.Signal(d.t.Context(), "go", nil), "<nil>")
		opt := client.ReceiveOptions{Max: 1, Wait: time.Second}
		wantText(t, len(must(d.c.Receive(d.t.Context(), "default", opt))), "0")
		opt.WorkflowLevel = wire.LevelFinalFailures
		wantText(t, len(must(d.c.Receive(d.t.Context(), "default", opt))), "1")
	})
}
