// Package handlers has workflows for the analyzer's test.
package handlers

import (
	"context"
	"log"
	"os"
	"slices"

	"github.com/mortarmq/mortarmq/client/task"
)

type C = context.Context

type order struct {
	ID, Total int
	Lines     []int
}

var cache = map[string]int{}

func sorts(ctx context.Context) int {
	items := []int{2, 1}
	task.StepWith(ctx, "a", task.StepOptions{Input: items}, func(C) (int, error) { slices.Sort(items); return 0, nil })
	return len(items)
}

func setsAnotherField(ctx context.Context, o order) int {
	task.Step(ctx, "a", func(C) (int, error) { o.ID = 7; return 0, nil })
	return o.Total
}

func readsAMap(ctx context.Context) int {
	stock := map[string]int{}
	task.Step(ctx, "a", func(C) (int, error) { return stock["ink"], nil })
	return len(stock)
}

func countsForALog(ctx context.Context, names []string) {
	count, skipped := 0, []string{}
	for _, name := range names {
		task.Step(ctx, name, func(C) (int, error) { count++; skipped = append(skipped, name); return 0, nil })
	}
	log.Printf("sent %d", count)
	if len(skipped) > 0 {
		task.Log(ctx).Info("skipped", "names", skipped)
	}
}

func opensOnDemand(ctx context.Context) {
	var file *os.File
	write := func(C) (_ int, err error) {
		if file == nil {
			file, err = os.Open(os.DevNull)
		}
		return file.WriteString("a")
	}
	defer func() { file.Close() }()
	task.Step(ctx, "a", write)
	task.Step(ctx, "b", write)
}

func sharesErr(ctx context.Context) (n int, err error) {
	if _, err := task.Step(ctx, "a", func(C) (int, error) { err = os.Remove("a"); return 0, err }); err != nil {
		return 0, err
	}
	n, err = task.Step(ctx, "b", func(C) (int, error) { err = os.Remove("b"); return 0, err })
	return n, err
}

func takesTheValue(ctx context.Context) int {
	var lines []int
	longer, _ := task.Step(ctx, "a", func(C) ([]int, error) { lines = append(lines, 1); return lines, nil })
	lines = longer
	return len(lines)
}

func usesItOnlyBeforeOrElsewhere(ctx context.Context, n int) int {
	if n > 0 {
		task.Step(ctx, "a", func(C) (int, error) { n--; return n, nil })
		return 0
	}
	return n
}

func hasOneForEachRound(ctx context.Context, names []string) {
	for _, name := range names {
		var tries int
		task.Step(ctx, name, func(C) (int, error) { tries++; name += "!"; return tries + len(name), nil })
	}
}

func changesWhatOutlivesTheRun(ctx context.Context, shared map[string]int) int {
	task.Step(ctx, "a", func(C) (int, error) { cache["a"], shared["a"] = 1, 1; return 0, nil })
	return len(cache) + len(shared)
}

func countsOutsideTheHandler(ctx context.Context, app *task.App) int {
	calls := 0
	task.Define[int, int]("count", task.Options{}).Handle(app, func(ctx context.Context, _ int) (int, error) {
		return task.Step(ctx, "a", func(C) (int, error) { calls++; return calls, nil })
	})
	return calls
}
