//go:build linux || darwin

package main

import (
	"context"
	"flag"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/testtime"
	"github.com/mortarmq/mortarmq/node/admin"
)

var delayedMessages = flag.Int("delayed.messages", 16_000, "how many messages TestDelayed publishes with a delay, a multiple of 16")

// Goal: delayed messages that a group has gone past stay within the memory that
// TestUnsettled allows. They survive a SIGKILL, none is delivered early, and
// new messages are delivered meanwhile.
func TestDelayed(t *testing.T) {
	testtime.Heavy(t)
	t.Parallel()
	const partitions = 16
	args := []string{"--data-dir", t.TempDir(), "--listen-client", "127.0.0.1:0", "--listen-admin", "127.0.0.1:0"}
	p := start(t, args...)
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	defer cancel()
	total := *delayedMessages
	begin := time.Now()
	publishDelayed(ctx, t, p, partitions, total, 10*time.Hour)
	published := time.Since(begin)
	flowPast(ctx, t, p, partitions, uint64(total)/partitions)
	passed := time.Since(begin) - published
	before := p.residentKiB()
	p.kill()

	begin = time.Now()
	p = start(t, args...)
	p.serving()
	restart, after := time.Since(begin), p.residentKiB()
	t.Logf("%d messages published in %v, passed in %v: %d KiB resident; restart %v, then %d KiB", total, published, passed, before, restart, after)
	if limit := unsettledKiBMax(int64(max(total, *unsettledMessages))); before > limit || after > limit {
		t.Fatalf("%d and %d KiB resident, at most %d", before, after, limit)
	}
	var s admin.Stats
	if p.getJSON("/stats?group=late", &s); s.Groups[0].Delayed != uint64(total) || s.Topics[0].Delayed != uint64(total) {
		t.Fatalf("%d are delayed: %+v", total, s)
	}
	flowPast(ctx, t, p, partitions, uint64(total)/partitions)
}
