package replay

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mortarmq/mortarmq/wire/api"
)

var (
	crowds     = flag.Int("crowds", 300, "how many programs TestCrowdedRaces draws")
	firstCrowd = flag.Int("first-crowd", 0, "the seed of the first of those")
)

// Goal: races keep their winners behind a semaphore whose order and size
// change, also if a replay has decided them. The drawn programs of package task
// rarely have all that at once. These need no broker, and so cost far less.
func TestCrowdedRaces(t *testing.T) {
	outcomes := map[string]int{}
	for seed := *firstCrowd; seed < *firstCrowd+*crowds; seed++ {
		c := drawCrowd(uint64(seed))
		synctest.Test(t, func(*testing.T) { outcomes[c.play()]++ })
		if c.fault != "" {
			t.Errorf("-first-crowd %d -crowds 1: %s\n%v\n%s", seed, c.fault, c.branches, strings.Join(c.trace, "\n"))
		}
	}
	t.Log(outcomes)
}

// item is a step with slow code after it. If it has a timer, that races both,
// and a further step reports the winner.
type item struct {
	Name                      string
	Step, Slow, Timer, Report time.Duration
}

// crowd is one job, whose branches share a semaphore.
type crowd struct {
	random   *rand.Rand // only between runs
	branches [][]item
	slots    int

	mu        sync.Mutex
	saved     []api.Step
	stamps    []*Stamp
	winners   map[string]string // by item, unless it was too close to call
	hasWarned bool
	fault     string
	trace     []string
}

func drawCrowd(seed uint64) *crowd {
	c := &crowd{random: rand.New(rand.NewPCG(seed, 0)), winners: map[string]string{}}
	// The nanoseconds keep timers apart, so that the scheduler decides nothing.
	oneOf := func(ms ...int64) time.Duration { return millis(ms[c.random.IntN(len(ms))]) + c.jitter() }
	c.branches, c.slots = make([][]item, 2+c.random.IntN(3)), 1+c.random.IntN(4)
	for b := range c.branches {
		for i := range 1 + c.random.IntN(2) {
			it := item{Name: fmt.Sprintf("%c%d", 'a'+b, i), Step: oneOf(0, 10, 30, 110, 1300), Slow: oneOf(0, 0, 3, 47, 251, 1103)}
			if c.random.IntN(3) > 0 {
				it.Timer, it.Report = oneOf(7, 67, 293, 1151, 1409), oneOf(0, 10, 110, 1300)
			}
			c.branches[b] = append(c.branches[b], it)
		}
	}
	return c
}

func (c *crowd) jitter() time.Duration { return time.Duration(1 + c.random.IntN(50_000)) }

// play delivers the job until it has come to its end three times. The first
// deliveries are killed.
func (c *crowd) play() (outcome string) {
	var holds uint32
	for kills, ends := c.random.IntN(4), 0; ends < 3; kills-- {
		savesLeft := 1000
		if kills > 0 {
			savesLeft = 1 + c.random.IntN(5)
		}
		if c.random.IntN(4) == 0 {
			c.slots = max(c.slots-1, 1)
		}
		switch r := c.deliver(holds, savesLeft, fmt.Sprint("end", ends)); {
		case c.fault != "":
			return "flipped"
		case r.end == nil:
			ends, holds = ends+1, 0
		case r.end != errKilled:
			if holds++; holds == 6 {
				return "held"
			}
		}
	}
	if c.hasWarned {
		return "done with a warning"
	}
	return "done"
}

// crowdRun is one call of the handler. The mutex of the crowd guards it.
type crowdRun struct {
	*crowd
	engine    Engine
	clock     *Clock
	savesLeft int
	strayed   string // a race that has another winner
	hasGoneOn bool
	end       error
}

var errKilled = errors.New("killed")

// deliver does what package task does with an Engine, and returns the last run.
func (c *crowd) deliver(holds uint32, savesLeft int, last string) *crowdRun {
	first := func(page *api.Steps, opt Options) Engine { return NewSequencer(page, opt) }
	for next := first; ; {
		page := &api.Steps{Items: c.saved, Holds: holds}
		if len(c.saved) > 0 {
			page.Place = &api.ReplayPlace{Calls: []api.ReplayCall{{Name: c.saved[len(c.saved)-1].Name, Call: api.CallStep}}}
		}
		r := &crowdRun{crowd: c, clock: NewClock(page), savesLeft: savesLeft}
		r.engine = next(page, Options{
			Checks: true, Clock: r.clock, Stamps: c.stamps, WasSkipped: func(Call) bool { return false }, OnUnsteady: func() { r.hasWarned = true },
		})
		r.handle(last)
		if d, _ := r.end.(*Divergence); d == nil || !d.MayBeBlocked && !d.MayBeRace {
			return r
		}
		if r.hasGoneOn {
			next = first
			continue
		}
		next = r.engine.Probe(func(probe Engine) bool {
			(&crowdRun{crowd: c, engine: probe}).handle(last)
			return true
		})
		if next == nil {
			return r
		}
	}
}

func (r *crowdRun) handle(last string) {
	slots := make(chan struct{}, r.slots)
	var branches sync.WaitGroup
	for _, items := range r.branches {
		start := r.jitter()
		branches.Go(func() {
			time.Sleep(start)
			slots <- struct{}{}
			defer func() { <-slots }()
			time.Sleep(start)
			for _, it := range items {
				if r.perform(it) != nil {
					return
				}
			}
		})
	}
	branches.Wait()
	for i := 0; fmt.Sprint("end", i) <= last; i++ {
		_, _ = r.step(fmt.Sprint("end", i), 0, false) // a failure is in r.end
	}
	r.engine.Stop(errKilled)
	r.note("the run with %d slots ends with %v", r.slots, r.end)
}

func (r *crowdRun) perform(it item) (err error) {
	began, ended, winner := time.Now(), make(chan struct{}), "timer"
	var lead time.Duration
	go func() {
		defer close(ended)
		_, err = r.step(it.Name, it.Step, true)
		time.Sleep(it.Slow)
		lead = (time.Since(began) - it.Timer).Abs()
	}()
	select {
	case <-ended:
		if winner = "step"; err != nil || it.Timer == 0 {
			return err
		}
	case <-time.After(cmp.Or(it.Timer, time.Hour)):
	}
	r.mu.Lock()
	if cmp.Or(r.winners[it.Name], winner) != winner {
		r.strayed = it.Name
	}
	r.mu.Unlock()
	isNew, reportErr := r.step(it.Name+"-report", it.Report, true)
	<-ended
	time.Sleep(it.Report % time.Millisecond)
	r.mu.Lock()
	defer r.mu.Unlock()
	if isNew && lead > paceMargin+time.Millisecond {
		r.winners[it.Name] = winner
		r.note("%s is won by its %s", it.Name, winner)
	}
	return cmp.Or(err, reportErr)
}

func (r *crowdRun) step(name string, took time.Duration, inBranch bool) (isNew bool, err error) {
	call, stamp, began := Call{name, api.CallStep}, r.clock.Stamp(inBranch), time.Now()
	if err = r.engine.Request(context.Background(), call, inBranch); err == nil {
		defer r.engine.Pass(call)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.note("%s has waited %v", name, time.Since(began).Round(time.Millisecond))
	if err != ErrNotRun {
		r.end = cmp.Or(r.end, err)
	}
	if err = cmp.Or(r.end, err); err != nil || slices.ContainsFunc(r.saved, func(s api.Step) bool { return s.Name == name }) {
		return false, err
	}
	r.hasGoneOn = true
	if r.strayed != "" && !inBranch {
		r.fault = fmt.Sprintf("%s has another winner (warned: %t)", r.strayed, r.hasWarned)
	}
	r.clock.Proceed(&stamp)
	r.mu.Unlock()
	time.Sleep(took)
	r.mu.Lock()
	if r.savesLeft--; r.savesLeft < 0 {
		r.end = cmp.Or(r.end, errKilled)
		r.engine.Stop(errKilled)
		return false, errKilled
	}
	order := uint32(len(r.saved) + 1)
	r.saved = append(r.saved, api.Step{Name: name, Kind: api.StepValue, State: api.StepDone, Order: order, DurationMs: uint32(took.Milliseconds())})
	r.stamps = append(r.stamps, new(r.clock.Final(stamp)))
	r.note("%s is saved as %d after %d: %v", name, order, *stamp.After, stamp)
	r.clock.Advance(order)
	return true, nil
}

func (c *crowd) note(format string, args ...any) {
	c.trace = append(c.trace, time.Now().Format("04:05.000 ")+fmt.Sprintf(format, args...))
}
