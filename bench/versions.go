package main

import (
	"context"
	"fmt"
	"log"
	"math"
	"slices"

	"github.com/mortarmq/mortarmq/client"
)

// versions compares a full load of publishes with that of the program of
// --before. Each turn has new servers, so that it shares the disk with no work
// that the last one has left.
func (r *run) versions(ctx context.Context) error {
	if r.before == "" {
		log.Printf("versions: %v: there is no --before", errLeftOut)
		return nil
	}
	return r.onEachSize(ctx, r.versionsOn)
}

func (r *run) versionsOn(ctx context.Context, nodes int) error {
	t := &table{title: nodesText(nodes) + ", new servers"}
	names := map[use]string{asQueue: nameQueue, asBefore: nameBefore}
	order := []use{asQueue, asBefore}
	for range r.rounds {
		for _, u := range order {
			if err := r.versionsTurn(ctx, t, names[u], nodes, u); err != nil {
				return fmt.Errorf("%s on %s: %w", names[u], nodesText(nodes), err)
			}
		}
		slices.Reverse(order) // so that a drift of the machine favours neither
	}
	t.addRatios("of before", t, nameQueue, nameBefore)
	return r.report(t)
}

func (r *run) versionsTurn(ctx context.Context, t *table, row string, nodes int, u use) error {
	const queue, partitions, connections, window = "jobs", 4, 64, 16
	p, err := r.newProcesses()
	if err != nil {
		return err
	}
	defer p.Close()
	m, err := r.startMortar(ctx, p, nodes, u)
	if err != nil {
		return err
	}
	defer m.Close()
	if _, err := m.admin.DeclareQueue(ctx, queue, client.QueueOptions{Partitions: partitions}); err != nil {
		return err
	}
	all, err := dialAll(ctx, m, queue, connections)
	defer closeAll(all)
	if err != nil {
		return err
	}
	_, first, err := publish(ctx, all, window, jobBytes, r.warmUp, math.MaxInt64)
	if err != nil {
		return err
	}

	brokers := p.usage()
	n, rate, err := publish(ctx, all, window, jobBytes, r.duration, math.MaxInt64)
	brokers = p.usage().since(brokers)
	t.add(row, "thousand publishes a second", rate/1000)
	t.add(row, "in the warm-up", first/1000)
	t.add(row, "bytes written for each", float64(brokers.written)/float64(nodes)/float64(n*jobBytes))
	t.add(row, "broker µs a job", float64(brokers.cpu.Microseconds())/float64(n))
	return err
}
