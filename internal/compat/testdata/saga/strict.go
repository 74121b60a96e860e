package main

import (
	"context"
	"encoding/json"
	"time"

	"github.com/mortarmq/mortarmq/client/task"
)

func init() {
	appOptions = task.AppOptions{Strict: true, History: time.Hour, Version: "new"}
	addHook = func(app *task.App) { task.Define[task.Ended, task.None]("report", options).Handle(app, runReport) }
	pause = pauseWithNewCalls
}

func runReport(ctx context.Context, ended task.Ended) (task.None, error) {
	var o order
	if err := json.Unmarshal(ended.Arguments, &o); err != nil {
		return task.None{}, err
	}
	return task.None{}, o.reach(ctx, "report")
}

func pauseWithNewCalls(ctx context.Context, o order) error {
	task.Log(ctx).Info("pausing", "with", o.Pause)
	switch o.Pause {
	case "first":
		_, err := task.First(ctx, "go", 0, task.Signal[any]("go", nil))
		return err
	case "restart":
		o.Pause = "signal"
		return fulfil.Restart(ctx, o)
	}
	return awaitSignal(ctx, o)
}
