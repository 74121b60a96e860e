package main

import (
	"context"
	"fmt"
	"math"
	"time"
)

// Names of rows and columns that the chart needs.
const (
	nameBefore    = "MortarMQ before"
	columnCharted = "publish 64x16"
	columnWork    = "receive and ack"
)

// backlogMin is the smallest backlog that a broker has to consume, however
// slowly it accepts publishes.
const backlogMin = 20_000

var brokers = []contestant{
	{"bare log, fdatasync", startCeiling},
	{"MortarMQ queue", mortarWith(asQueue)},
	{"MortarMQ partitioned group", mortarWith(asLog)},
	{nameBefore, mortarWith(asBefore)},
	{"JetStream, sync always", startJetStream},
	{"Redis streams, appendfsync always", startRedis},
	{"RabbitMQ quorum queue", startRabbit},
}

// compare measures publishing, consuming and latency of all brokers.
func (r *run) compare(ctx context.Context) error {
	for _, nodes := range r.nodes {
		if err := r.compareOn(ctx, nodes); err != nil {
			return err
		}
	}
	return nil
}

func (r *run) compareOn(ctx context.Context, nodes int) error {
	all, stop, err := r.startAll(ctx, nodes, brokers)
	defer stop()
	if err != nil {
		return err
	}
	rates, times := &table{title: nodesText(nodes)}, &table{title: nodesText(nodes) + ", ms from publish to handler"}
	for range r.rounds {
		for _, e := range all {
			if err := r.turn(ctx, e, rates, times); err != nil {
				return fmt.Errorf("%s on %s: %w", e.name, nodesText(nodes), err)
			}
		}
	}
	rates.print()
	times.print()
	r.charted = append(r.charted, rates)
	return nil
}

// turn is one round of one contestant. Rates are in thousands a second.
func (r *run) turn(ctx context.Context, e entrant, rates, times *table) error {
	consumes := false
	for _, shape := range [][2]int{{1, 1}, {64, 1}, {64, 16}} {
		err := withQueue(ctx, e, shape[0], func(all []connection) error {
			_, consumes = all[0].(worker)
			_, rate, err := publish(ctx, all, shape[1], 1024, r.duration, math.MaxInt64)
			rates.add(e.name, fmt.Sprintf("publish %dx%d", shape[0], shape[1]), rate/1000)
			return err
		})
		if err != nil {
			return err
		}
	}
	if !consumes {
		return nil
	}

	err := withQueue(ctx, e, 16, func(all []connection) error {
		n, _, err := publish(ctx, all, 256, 256, r.duration, 1_000_000)
		if err == nil && n < backlogMin {
			_, _, err = publish(ctx, all, 256, 256, time.Minute, backlogMin-n)
			n = backlogMin
		}
		if err != nil {
			return err
		}
		// A fetch that is not filled may wait, so the last ones are not timed.
		rate, err := drain(ctx, all, 256, n-int64(256*len(all)), r.duration)
		rates.add(e.name, columnWork, rate/1000)
		return err
	})
	if err != nil {
		return err
	}
	return withQueue(ctx, e, 1+16, func(all []connection) error {
		l := &latencies{began: time.Now()}
		stop := startWork(ctx, all[1:], 16, l.got)
		time.Sleep(300 * time.Millisecond) // all workers wait
		p50, p99, err := l.pace(ctx, all[0], r.duration)
		times.add(e.name, "p50", p50)
		times.add(e.name, "p99", p99)
		if stopped := stop(); err == nil {
			err = stopped
		}
		return err
	})
}
