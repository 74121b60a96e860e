//go:build linux || darwin

package task_test

import (
	"context"
	"testing"

	"github.com/mortarmq/mortarmq/broker/brokertest"
	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/task"
	"github.com/mortarmq/mortarmq/wire/api"
)

func TestJobCannotEraseItself(t *testing.T) {
	ctx, conn := t.Context(), brokertest.Start(t).Client()
	app, _ := newApp(conn, task.AppOptions{})
	must(app.Queue(ctx, "other"))
	closing := task.Define[task.None, string]("close", task.Options{})
	closing.Handle(app, func(ctx context.Context, _ task.None) (string, error) {
		own := []string{"default"}
		for _, spec := range []api.ErasureSpec{{Key: "anna", All: true}, {Key: "anna", Topics: own}, {Job: task.Current(ctx).JobID(), Topics: own}} {
			_, err := conn.Erase(ctx, spec)
			wantText(t, err, "would erase itself")
		}
		must(conn.Erase(ctx, api.ErasureSpec{Key: "anna", Topics: []string{"other"}}))
		must(conn.Erase(ctx, api.ErasureSpec{Key: "bob", All: true}))
		return "cleaned", nil
	})
	job := must(closing.Publish(ctx, app, task.None{}, task.PublishOptions{Key: "anna"}))
	working, stop := context.WithCancel(ctx)
	stopped := make(chan error)
	go func() { stopped <- app.Work(working, client.WorkerOptions{}) }()
	result, err := job.Result(ctx)
	stop()
	<-stopped
	if result != "cleaned" || err != nil {
		t.Errorf("got %q, %v", result, err)
	}
}

func TestPublishedJobCannotEraseItself(t *testing.T) {
	ctx, conn := t.Context(), brokertest.Start(t).Client()
	app, _ := newApp(conn, task.AppOptions{})
	cleaning, closing := task.Define[task.None, task.None]("clean", task.Options{}), task.Define[task.None, task.None]("close", task.Options{})
	working, stop := context.WithCancel(ctx)
	var refusal error
	cleaning.Handle(app, func(ctx context.Context, none task.None) (task.None, error) {
		defer stop()
		_, refusal = conn.Erase(ctx, api.ErasureSpec{Key: "anna", All: true, Published: api.PublishedErase})
		return none, nil
	})
	closing.Handle(app, func(ctx context.Context, none task.None) (task.None, error) {
		_, err := cleaning.Publish(ctx, app, none, task.PublishOptions{})
		return none, err
	})
	must(closing.Publish(ctx, app, task.None{}, task.PublishOptions{Key: "anna"}))
	_ = app.Work(working, client.WorkerOptions{})
	wantText(t, refusal, "would erase itself")
}
