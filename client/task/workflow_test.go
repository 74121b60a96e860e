//go:build linux || darwin

package task_test

import (
	"context"
	"fmt"
	"testing"

	"github.com/mortarmq/mortarmq/client/task"
)

// testWorkflow returns the result and the error of f, as text. The rules that
// all languages share are in TestConformance.
func testWorkflow(t *testing.T, f func(context.Context) ([]int, error)) string {
	app, _ := newApp(nil, task.AppOptions{})
	flow := task.Define[task.None, []int]("flow", task.Options{})
	flow.Handle(app, func(ctx context.Context, _ task.None) ([]int, error) { return f(ctx) })
	return fmt.Sprint(flow.Test(t.Context(), app, task.None{}))
}

// Goal: a wait is refused while a step runs, also with the job's own context.
func TestWaitBesideStep(t *testing.T) {
	wantText(t, testWorkflow(t, func(ctx context.Context) ([]int, error) {
		return task.Step(ctx, "a", func(context.Context) ([]int, error) { return nil, task.Wait(ctx, "b", 0) })
	}), "overlaps")
}

// Goal: Map takes a slice, and gives results of the child's type.
func TestMapOfSlice(t *testing.T) {
	wantText(t, testWorkflow(t, func(ctx context.Context) (sums []int, _ error) {
		results, err := add.Map(ctx, "sums", []sum{{A: 1, B: 2}, {A: 3, B: 4}}, task.ChildOptions{})
		if err != nil {
			return nil, err
		}
		for n, err := range results {
			sums = append(sums, must(n, err))
		}
		return sums, nil
	}), "[3 7] <nil>")
}
