//go:build linux || darwin

package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"regexp"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/node/work"
)

var (
	rejoinGroups = flag.Int("rejoin.groups", 0, "groups of 10 members in TestRejoin; 0: it does not run")
	rejoinRounds = flag.Int("rejoin.rounds", 3, "how often TestRejoin kills the leader")
)

const (
	rejoinMembers    = 10
	rejoinPartitions = 100
)

// crowd is groups on one topic. Each member has a connection of its own.
type crowd struct {
	load
	round atomic.Int64 // the value of the newest messages

	// Of this round:
	assigned  atomic.Int64 // partitions
	consuming atomic.Int64 // members that have handled a message
	handled   atomic.Int64 // messages
}

// Goal: after the leader is killed all members of many groups consume again,
// and no turn of any node goes beyond its bound. It prints how long that takes.
func TestRejoin(t *testing.T) {
	if *rejoinGroups == 0 {
		t.Skip("needs -rejoin.groups")
	}
	c, k := newTestCluster(t, nil), new(crowd)
	k.c = c
	members, partitions := int64(*rejoinGroups*rejoinMembers), int64(*rejoinGroups*rejoinPartitions)
	// The nodes take the ports of their proxies, which the crowd would starve.
	c.links[1], c.links[2] = c.links[0], c.links[0]
	start := func(i int) {
		c.clients[i].listener.Close()
		c.links[0][i].listener.Close()
		c.start(i, "--listen-client", c.clients[i].addr(), "--listen-peer", c.links[0][i].addr(), "--max-connections", fmt.Sprint(members+1000))
	}
	for i := range c.nodes {
		start(i)
	}
	c.healthy()
	publish := k.producer()
	publish()
	var wg sync.WaitGroup
	for g := range *rejoinGroups {
		handled := make([]atomic.Int64, rejoinPartitions)
		for range rejoinMembers {
			cl := k.dial()
			wg.Go(func() { k.join(cl, fmt.Sprint("group", g), handled) })
		}
		if g%20 == 19 || g == *rejoinGroups-1 {
			wg.Wait()
			c.until("the first messages", func() bool { return k.handled.Load() >= int64(g+1)*rejoinPartitions })
		}
	}
	for range *rejoinRounds {
		time.Sleep(3 * time.Second) // the groups come to rest
		leader := c.healthy()
		k.round.Add(1)
		k.assigned.Store(0)
		k.consuming.Store(0)
		k.handled.Store(0)
		begin := time.Now()
		reach := func(n *atomic.Int64, goal int64) float64 {
			c.until("the groups are back", func() bool { return n.Load() >= goal })
			return time.Since(begin).Seconds()
		}
		c.end(syscall.SIGKILL, leader)
		publish()
		t.Logf("after SIGKILL: published %.2f s, first member consumes %.2f s, partitions assigned %.2f s, "+
			"half %.2f s, all messages handled %.2f s; %d members took part, %d assignments",
			time.Since(begin).Seconds(), reach(&k.consuming, 1), reach(&k.assigned, partitions),
			reach(&k.handled, partitions/2), reach(&k.handled, partitions), k.consuming.Load(), k.assigned.Load())
		k.checkTurns()
		start(leader)
	}
	t.Logf("%d elections", c.logged("serving: leader epoch"))
}

// producer makes the topic. publish puts a message into each partition.
func (k *crowd) producer() (publish func()) {
	t, cl := k.c.t, k.dial()
	if _, err := cl.Declare(t.Context(), loadTopic, rejoinPartitions); err != nil {
		t.Fatal(err)
	}
	p, err := cl.Producer(t.Context(), loadTopic, client.ProducerOptions{})
	if err != nil {
		t.Fatal(err)
	}
	return func() {
		var wg sync.WaitGroup
		for part := range uint16(rejoinPartitions) {
			wg.Go(func() {
				m := client.Message{Value: []byte{byte(k.round.Load())}, Partition: client.InPartition(part)}
				if _, err := p.Publish(t.Context(), m); err != nil {
					t.Error(err)
				}
			})
		}
		wg.Wait()
	}
}

// join starts a member. handled has the last round of each partition of its
// group, plus 1.
func (k *crowd) join(cl *client.Client, group string, handled []atomic.Int64) {
	t, ctx := k.c.t, k.c.t.Context()
	s, err := cl.Consumer(ctx, loadTopic, group, client.ConsumerOptions{OnAssigned: func(uint16) { k.assigned.Add(1) }})
	if err != nil {
		t.Error(err)
		return
	}
	var consumed atomic.Int64 // the same of this member
	handle := func(_ context.Context, d *client.Delivery) error {
		round := k.round.Load()
		if d.Value[0] == byte(round) && handled[d.Partition].Swap(round+1) <= round {
			if consumed.Swap(round+1) <= round {
				k.consuming.Add(1)
			}
			k.handled.Add(1)
		}
		return nil
	}
	go func() {
		if err := s.Run(ctx, handle); ctx.Err() == nil {
			t.Errorf("a consumer of %s ended: %v", group, err)
		}
	}()
}

// checkTurns checks the longest turn of each node that runs.
func (k *crowd) checkTurns() {
	t := k.c.t
	for i, p := range k.c.nodes {
		if p == nil {
			continue
		}
		resp, err := p.get("/metrics")
		if err != nil {
			t.Fatal(err)
		}
		body, err := io.ReadAll(resp.Body)
		resp.Body.Close()
		m := regexp.MustCompile(`(?s)\nmortarmq_turn_entries_max (\d+).*\nprocess_cpu_seconds_total (\S+)`).FindSubmatch(body)
		if err != nil || m == nil {
			t.Fatalf("node %d: %v: %.200s", i+1, err, body)
		}
		t.Logf("  node %d: at most %s entries in a turn, %s s of processor time so far", i+1, m[1], m[2])
		if n, _ := strconv.Atoi(string(m[1])); n > work.EntriesMax {
			t.Errorf("the bound is %d", work.EntriesMax)
		}
	}
}
