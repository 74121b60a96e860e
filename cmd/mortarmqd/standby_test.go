//go:build linux || darwin

package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/client/task"
	"github.com/mortarmq/mortarmq/internal/testtime"
)

var (
	standbyMiB    = flag.Int("standby.mib", 8, "MiB that the voters have before a standby joins")
	standbyRounds = flag.Int("standby.rounds", 0, "how often TestStandbyRate measures for a second with a standby, and without")
)

// forOneAndThree runs a test with one voter, and with three.
func forOneAndThree(t *testing.T, test func(t *testing.T, voters int)) {
	testtime.Slow(t, "it starts several clusters")
	t.Parallel()
	t.Run("One", func(t *testing.T) { test(t, 1) })
	t.Run("Three", func(t *testing.T) { test(t, 3) })
}

// Goal: a standby joins under load, no publish fails, and it then has each
// message.
func TestStandbyJoins(t *testing.T) {
	forOneAndThree(t, func(t *testing.T, voters int) {
		s := newTwoSites(t, voters, nil)
		s.startVoters()
		filled := s.fill(*standbyMiB, s.clientAddrs()...)
		t.Logf("filled with %d MiB", *standbyMiB)

		load := s.load(s.producer(s.clientAddrs()...))
		measure := func() { time.Sleep(time.Duration(*standbyMiB) * time.Millisecond / 2) }
		measure() // the disk is still busy with the fill
		before, _ := load.during(measure)
		began := time.Now()
		during, _ := load.during(s.addStandby)
		took := time.Since(began)
		after, _ := load.during(measure)
		load.stop()
		t.Logf("joined in %.1f s; publishes per second: %.0f before, %.0f meanwhile, %.0f after", took.Seconds(), before, during, after)
		s.checkStandbyHas(filled + load.count)
	})
}

// checkStandbyHas lets the standby catch up and take over, and counts its
// messages.
func (s *twoSites) checkStandbyHas(want int) {
	s.Helper()
	s.awaitCaughtUp(standbyID)
	s.killVoters()
	s.takeOver(standbyID)
	page, err := s.admin(standbyID).Tail(s.Context(), "t", admin.TailOptions{})
	s.check(err)
	got := 0
	for _, next := range page.Next {
		got += int(next) - 1
	}
	if got != want {
		s.Errorf("the standby has %d of %d messages", got, want)
	}
}

func (s *twoSites) killVoters() {
	for _, id := range s.voters {
		s.nodes[id].kill()
	}
}

func poorLink() *longLink {
	return &longLink{roundTrip: 80 * time.Millisecond, period: 20 * time.Second}
}

// Goal: a standby joins and keeps up over a long link that keeps breaking.
func TestStandbyOnPoorLink(t *testing.T) {
	testtime.Long(t, "it waits for the link to break")
	forOneAndThree(t, func(t *testing.T, voters int) {
		link := poorLink()
		s := newTwoSites(t, voters, link)
		s.startVoters()
		filled := s.fill(*standbyMiB, s.clientAddrs()...)
		stop := s.publishPaced()
		began := time.Now()
		s.addStandby()
		t.Logf("joined in %.1f s, and the link carried %d MiB", time.Since(began).Seconds(), link.carried.Load()>>20)
		if link.carried.Load()>>20 < int64(*standbyMiB) {
			t.Fatal("the copy went around the link")
		}

		s.awaitCaughtUp(standbyID)
		var lags []int64
		for end := time.Now().Add(2 * link.period); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
			if lag := s.list(1).Items[voters].LagMs; lag != nil {
				lags = append(lags, *lag)
			}
		}
		slices.Sort(lags)
		t.Logf("lag in %d samples: median %d ms, worst %d ms", len(lags), lags[len(lags)/2], slices.Max(lags))
		s.checkStandbyHas(filled + len(stop()))
	})
}

// Goal: a standby on a poor link gets all of a full load. The test compares the
// rate with that of a broker which has no standby.
func TestStandbyRate(t *testing.T) {
	if *standbyRounds == 0 {
		t.Skip("it measures: set -standby.rounds")
	}
	forOneAndThree(t, func(t *testing.T, voters int) {
		with, without := newTwoSites(t, voters, poorLink()), newTwoSites(t, voters, nil)
		with.startVoters()
		without.startVoters()
		with.addStandby()
		published := map[*twoSites]int{}
		measure := func(s *twoSites) float64 {
			load := s.load(s.producer(s.clientAddrs()...))
			rate, _ := load.during(func() { time.Sleep(time.Second) })
			load.stop()
			published[s] += load.count
			return rate
		}
		var ratios []float64
		for range *standbyRounds {
			rate := measure(with)
			with.awaitCaughtUp(standbyID) // or it would slow the other broker
			ratios = append(ratios, rate/measure(without))
		}
		slices.Sort(ratios)
		t.Logf("%d publishes with a standby, %d without; ratios %.2f", published[with], published[without], ratios)
		with.checkStandbyHas(published[with])
	})
}

// publishPaced publishes the numbers from 0 on, 200 in a second. stop returns
// when each was acknowledged.
func (s *twoSites) publishPaced() (stop func() []time.Time) {
	p := s.producer(s.clientAddrs()...)
	var acknowledged []time.Time
	var stopped atomic.Bool
	var publishing sync.WaitGroup
	publishing.Go(func() {
		for tick := time.Tick(5 * time.Millisecond); !stopped.Load(); <-tick {
			if _, err := p.Publish(s.Context(), client.Message{Value: fmt.Append(nil, len(acknowledged))}); err != nil {
				s.Error(err)
				return
			}
			acknowledged = append(acknowledged, time.Now())
		}
	})
	s.Cleanup(publishing.Wait)
	return func() []time.Time {
		stopped.Store(true)
		publishing.Wait()
		return acknowledged
	}
}

// Goal: RB-19. The link fails, and then the first site. The standby takes over
// with all that its lag has promised, and a sleeping workflow finishes there.
// Then the broker moves back, and loses nothing.
func TestLostSite(t *testing.T) {
	forOneAndThree(t, func(t *testing.T, voters int) {
		link := &longLink{roundTrip: 80 * time.Millisecond}
		s := newTwoSites(t, voters, link)
		s.startVoters()
		s.addStandby()
		finishWorkflow := s.startSleeper()
		stop := s.publishPaced()
		for range 3 {
			s.awaitCaughtUp(standbyID)
		}
		link.limit.Store(1)
		time.Sleep(time.Second) // so that there is something to lose
		acknowledged := stop()
		byLeader := s.completeUntil(standbyID, 1)
		s.killVoters()

		lostAt := time.Now()
		byStandby := s.completeUntil(standbyID, standbyID)
		s.takeOver(standbyID)
		t.Logf("the standby serves %.1f s after the loss", time.Since(lostAt).Seconds())
		kept := s.nodes[standbyID].contents("t")
		for n, at := range acknowledged {
			if slices.Contains(kept, fmt.Sprint(n)) {
				continue
			}
			t.Logf("lost %d messages, those of the last %v; the lag was %v on the leader and %v on the standby",
				len(acknowledged)-len(kept), lostAt.Sub(at), lostAt.Sub(byLeader), lostAt.Sub(byStandby))
			if byStandby.IsZero() || at.Before(byStandby) || at.Before(byLeader) {
				t.Error("the lag does not bound the loss")
			}
			break
		}
		finishWorkflow()

		link.limit.Store(0)
		s.moveBack()
		if got := s.nodes[1].contents("t"); !slices.Equal(got, kept) {
			t.Errorf("%d of %d messages have moved back", len(got), len(kept))
		}
	})
}

// Goal: a worker outlives its site, with a step that the standby never got. Its
// ack is refused, and the job runs again although it has only one attempt.
func TestWorkerOutlivesSite(t *testing.T) {
	t.Parallel()
	s := newTwoSites(t, 1, nil)
	s.startVoters()
	s.addStandby()
	c, err := client.Dial(s.Context(), client.Options{Addrs: []string{s.nodes[1].clientAddr, s.nodes[standbyID].clientAddr}, DialTimeout: time.Minute})
	s.check(err)
	defer c.Close()

	var steps atomic.Int64
	reached, proceed := make(chan struct{}, 4), make(chan struct{})
	pause := func() {
		reached <- struct{}{}
		<-proceed
	}
	app := task.NewApp(c, task.AppOptions{})
	order := task.Define[struct{}, int64]("order", task.Options{Attempts: 1})
	order.Handle(app, func(ctx context.Context, _ struct{}) (int64, error) {
		pause()
		defer pause()
		return task.Step(ctx, "count", func(context.Context) (int64, error) { return steps.Add(1), nil })
	})
	go app.Work(s.Context(), client.WorkerOptions{})
	job, err := order.Publish(s.Context(), app, struct{}{}, task.PublishOptions{})
	s.check(err)

	<-reached
	s.awaitCaughtUp(standbyID)
	s.nodes[standbyID].term()
	proceed <- struct{}{}
	<-reached
	s.killVoters()
	s.run(standbyID, s.alone(standbyID, "--shrink-and-accept-data-loss"))
	close(proceed)
	if n, err := job.Result(s.Context()); n != 2 || err != nil {
		t.Errorf("the result is that of run %d: %v", n, err)
	}
}

// moveBack makes node 1 the standby of the second site, and then the broker.
func (s *twoSites) moveBack() {
	s.nodes[standbyID].term()
	s.run(standbyID, s.joining(standbyID, 1, "--accept-joins"))
	s.check(s.invite(1))
	s.start(1, s.joining(1, standbyID))
	s.awaitLogged(1, "history") // its old data is refused
	s.nodes[1].kill()
	s.check(os.RemoveAll(s.nodes[1].dir))
	s.run(1, s.joining(1, standbyID))
	s.awaitCaughtUp(1)
	s.nodes[standbyID].term()
	s.takeOver(1)
}

// startSleeper runs a workflow up to its sleep, and stops the worker. finish
// starts another, and checks that the first step is not repeated.
func (s *twoSites) startSleeper() (finish func()) {
	var steps atomic.Int64
	sleeper := task.Define[struct{}, int64]("sleeper", task.Options{})
	work := func() (*task.App, *client.Client) {
		c, err := client.Dial(s.Context(), client.Options{Addrs: s.clientAddrs(), DialTimeout: time.Minute})
		s.check(err)
		app := task.NewApp(c, task.AppOptions{})
		sleeper.Handle(app, func(ctx context.Context, _ struct{}) (int64, error) {
			n, err := task.Step(ctx, "count", func(context.Context) (int64, error) { return steps.Add(1), nil })
			if err != nil {
				return 0, err
			}
			return n, task.Wait(ctx, "sleep", 10*time.Second)
		})
		go app.Work(s.Context(), client.WorkerOptions{})
		return app, c
	}

	app, c := work()
	defer c.Close()
	job, err := sleeper.Publish(s.Context(), app, struct{}{}, task.PublishOptions{})
	s.check(err)
	s.files.until("the workflow sleeps", func() bool {
		info, err := job.Info(s.Context())
		return err == nil && info.Suspended
	})
	return func() {
		app, c := work()
		defer c.Close()
		if n, err := sleeper.Job(app, job.ID).Result(s.Context()); n != 1 || err != nil {
			s.Errorf("the workflow ended with %d, %v", n, err)
		}
	}
}

// acrossJoin backs a single node up before and after a standby joins it over
// TLS. The restored broker has forgotten that standby.
func (t backupTest) acrossJoin() {
	s, dir := newTwoSites(t.T, 1, nil), t.TempDir()
	backUp := func(via int) {
		s.fill(1, s.nodes[via].clientAddr)
		t.mortarmq("backup", dir, "--admin", s.nodes[via].admin)
	}
	s.run(1, s.alone(1))
	backUp(1)
	s.nodes[1].term()
	s.files.useTLS(nil)
	s.run(1, append(s.member(1, "--accept-joins"), s.files.flags...))
	t.check(s.invite(standbyID))
	s.run(standbyID, s.member(standbyID, s.files.flags...))
	backUp(standbyID)
	want := s.sums(s.nodes[1].admin)

	for _, sameCluster := range []string{"--same-cluster=false", "--same-cluster"} {
		s.nodes[1].kill()
		t.check(os.RemoveAll(s.nodes[1].dir))
		t.mortarmq("restore", dir, s.nodes[1].dir, sameCluster)
		s.run(1, s.alone(1))
		s.nodes[1].term()
		s.run(1, append(s.member(1, "--accept-joins"), s.files.flags...))
		if nodes := s.list(1).Items; len(nodes) != 1 || !reflect.DeepEqual(s.sums(s.nodes[1].admin), want) {
			t.Errorf("%s: other messages, or old members: %+v", sameCluster, nodes)
		}
	}
}
