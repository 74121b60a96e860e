package handlers

import (
	"context"
	"encoding/json"
	"maps"
	"os"
	"sync"

	"github.com/mortarmq/mortarmq/client/task"
)

func assigns(ctx C) bool {
	paid := false
	task.Step(ctx, "a", func(C) (int, error) { paid = true; return 0, nil }) // want "a replay skips this change of paid"
	return paid
}

func appends(ctx context.Context) int {
	var lines []int
	task.StepWith(ctx, "a", task.StepOptions{Input: &lines}, func(C) (int, error) { lines = append(lines, 1); return 0, nil }) // want "of lines"
	lines = append(lines, 2)
	return len(lines)
}

func addsToAMap(ctx context.Context) {
	sent := map[string]bool{}
	task.Step[int](ctx, "a", func(C) (int, error) { sent["a"] = true; return 0, nil }) // want "of sent"
	task.Step(ctx, "b", func(C) (int, error) { return len(sent), nil })
}

func setsAField(ctx context.Context) *order {
	o := &order{}
	task.Step(ctx, "a", func(C) (int, error) { o.ID = 7; return 0, nil }) // want "of o"
	return o
}

func decodes(ctx context.Context) int {
	var o order
	task.Step(ctx, "a", func(C) (int, error) { return 0, json.Unmarshal(nil, &o) }) // want "of o"
	return o.Total
}

func decodesThroughAPointer(ctx context.Context) int {
	o := new(order)
	task.Step(ctx, "a", func(C) (int, error) { return 0, json.Unmarshal(nil, o) }) // want "of o"
	return o.Total
}

func copiesIntoAMap(ctx context.Context, more map[string]bool) int {
	sent := map[string]bool{}
	task.Step(ctx, "a", func(C) (int, error) { maps.Copy(sent, more); return 0, nil }) // want "of sent"
	return len(sent) + len(more)
}

type flow struct{}

func (flow) do[T any](ctx C, name string, f func(C) (T, error)) (T, error) {
	return task.Step(ctx, name, f)
}

func assignsBehindAWrapper(ctx C) (paid bool) {
	flow{}.do(ctx, "a", func(C) (int, error) { paid = true; return 0, nil }) // want "of paid"
	return paid
}

func setsAResultInAHelper(ctx context.Context) (total int) {
	add := func() { total += 120 } // want "of total"
	pay := func(C) (int, error) { add(); return 0, nil }
	task.Step(ctx, "a", pay)
	return
}

func spendsACreditInSteps(ctx C, names []string) {
	left := 100
	pay := func(ctx C, name string) {
		task.Step(ctx, name, func(C) (int, error) { amount := min(left, 70); left -= amount; return amount, nil }) // want "of left"
	}
	for _, name := range names {
		pay(ctx, name)
	}
}

func fillsInGoroutines(ctx context.Context, names []string) []int {
	var group sync.WaitGroup
	sizes := make([]int, len(names))
	for i, name := range names {
		group.Go(func() {
			task.Step(ctx, name, func(C) (int, error) { sizes[i] = 1; return 0, nil }) // want "of sizes"
		})
	}
	group.Wait()
	return sizes
}

func undoesInADefer(ctx context.Context) {
	booked := ""
	defer func() { os.Remove(booked) }()
	task.Step(ctx, "a", func(C) (int, error) { booked = "a"; return 0, nil }) // want "of booked"
}

func resetsItOnlySometimes(ctx context.Context, n int) int {
	task.Step(ctx, "a", func(C) (int, error) { n++; return 0, nil }) // want "of n"
	if len(cache) > 0 {
		n = 0
	}
	return n
}

func assumesAConnection(ctx context.Context) {
	var file *os.File
	task.Step(ctx, "a", func(C) (_ int, err error) { file, err = os.Open("a"); return 0, err }) // want "of file"
	task.Step(ctx, "b", func(C) (int, error) { return file.WriteString("a") })
}
