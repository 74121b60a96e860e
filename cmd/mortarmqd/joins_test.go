//go:build linux || darwin

package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/task"
	"github.com/mortarmq/mortarmq/internal/testtime"
)

const asCartWorker = "MORTARMQ_TEST_AS_CART_WORKER"

type (
	cart     struct{ Name, Taken int }
	cartItem struct{ Sender, Number int }
)

var fillCart = task.Define[cart, task.None]("cart", task.Options{Queue: "jobs"})

// runCartWorker restarts each cart after five signals. Every run notes which
// item it was told at which place, so a replay repeats lines.
func runCartWorker(addrs, diary string) error {
	out, err := os.OpenFile(diary, os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	c, err := client.Dial(context.Background(), client.Options{Addrs: strings.Split(addrs, ",")})
	if err != nil {
		return err
	}
	app := task.NewApp(c, task.AppOptions{})
	fillCart.Handle(app, func(ctx context.Context, c cart) (task.None, error) {
		for i := range 5 {
			item, _, err := task.WaitForSignal[cartItem](ctx, "add", task.SignalOptions{Step: fmt.Sprint("item", i)})
			if err != nil {
				return task.None{}, err
			}
			fmt.Fprintln(out, "took", c.Name, c.Taken+i, item.Sender, item.Number)
		}
		return task.None{}, fillCart.Restart(ctx, cart{c.Name, c.Taken + 5})
	})
	return app.Work(context.Background(), client.WorkerOptions{Slots: 16, Lease: 2 * time.Second})
}

// takenItems returns the item at each place of each cart.
func (p *plant) takenItems() map[cart]cartItem {
	taken := map[cart]cartItem{}
	for line := range strings.Lines(p.readDiary()) {
		var at cart
		var item cartItem
		if _, err := fmt.Sscanf(line, "took %d %d %d %d", &at.Name, &at.Taken, &item.Sender, &item.Number); err != nil || !strings.HasSuffix(line, "\n") {
			continue
		}
		if before, ok := taken[at]; ok && before != item {
			p.t.Fatalf("%+v has taken both %+v and %+v", at, before, item)
		}
		taken[at] = item
	}
	return taken
}

// Goal: while workers and leaders are killed, each signal of a joining publish
// is taken once and in its sender's order, across restarts.
func TestJoinedSignalsSurviveKills(t *testing.T) {
	testtime.Slow(t, "it kills workers and leaders")
	const senders, names, signals, rounds = 20, 50, 10_000, 10
	p := newEmptyPlant(t, 0)
	p.workerRole = asCartWorker
	for range 3 {
		p.workers = append(p.workers, p.startWorker())
	}

	var sent atomic.Int64
	var sending sync.WaitGroup
	t.Cleanup(sending.Wait)
	for sender := range senders {
		app := task.NewApp(newWorkshop(t, p.addrs()...).dial(), task.AppOptions{})
		sending.Go(func() {
			for number := 0; number < signals/senders && t.Context().Err() == nil; {
				name := (sender + number/2) % names
				options := task.PublishOptions{
					ID: fmt.Sprint(sender, "-", number), Unique: fmt.Sprint("cart", name),
					IfRunning: client.IfRunningJoin, Signal: "add", SignalValue: cartItem{sender, number},
				}
				if _, err := fillCart.Publish(t.Context(), app, cart{Name: name}, options); err == nil {
					number++
					sent.Add(1)
				}
				time.Sleep(5 * time.Millisecond) // so that the kills meet senders too
			}
		})
	}
	for round := int64(1); round < rounds; round++ {
		p.until("signals are sent", func() bool { return sent.Load() >= round*signals/rounds })
		p.killWorkers()
		if round%3 == 1 {
			p.end(syscall.SIGKILL, p.healthy())
			t.Logf("killed the leader after %d signals", sent.Load())
			p.heal()
		}
	}
	p.until("all signals are taken", func() bool { return p.count("took") >= signals && len(p.takenItems()) >= signals })

	taken := p.takenItems()
	for name := range names {
		next := map[int]int{}
		for place := range signals / names {
			item, ok := taken[cart{name, place}]
			if !ok || item.Number < next[item.Sender] || (item.Sender+item.Number/2)%names != name {
				t.Fatalf("cart %d has %+v at place %d (%t), where that sender's next is at least %d", name, item, place, ok, next[item.Sender])
			}
			next[item.Sender] = item.Number + 1
		}
	}
	if len(taken) != signals {
		t.Errorf("%d signals were taken", len(taken))
	}
}
