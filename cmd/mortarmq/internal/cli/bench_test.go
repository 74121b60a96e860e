//go:build linux || darwin

package cli

import (
	"bytes"
	"context"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit"
	"github.com/mortarmq/mortarmq/internal/testtime"
)

// Goal: bench removes the topic that it created, also after an interrupt. It
// does not remove a topic that existed before.
func TestBenchRemovesItsTopic(t *testing.T) {
	testtime.Slow(t, "it runs benchmarks")
	t.Parallel()
	b := newMemoryBroker(t)
	if out, code := b.run("topics create mine --partitions 2"); code != exitOK {
		t.Fatal(out)
	}
	const small = " --runs 1 --seconds 0.05 --size 16 --loads 1x1,2x2"
	for _, c := range []struct {
		line, errs string
		interrupt  bool
	}{
		{"bench" + small, "run 1 of 1: 1 connection, 1 in flight on each\nrun 1 of 1: 2 connections, 2 in flight on each\n", false},
		{"bench" + small, "run 1 of 1: 1 connection, 1 in flight on each\nmortarmq: interrupted\n", true},
		{"bench --topic mine --partitions 2" + small,
			"topic mine already exists: it is not removed, and keeps the messages of this benchmark\nrun 1 of 1: 1 conn", false},
		{"bench --consume 1" + small, "run 1 of 1: 1 member\n", false},
		{"bench --queue 2x8" + small, "run 1 of 1: 2 workers with 8 slots each\n", false},
		{"bench --consume 2" + small, "run 1 of 1: 2 members\nmortarmq: interrupted\n", true},
	} {
		ctx, cancel := context.WithCancel(context.Background())
		var errs interface {
			String() string
			Write([]byte) (int, error)
		} = &testkit.Buffer{}
		want := exitOK
		if c.interrupt {
			errs, want = &cancelingBuffer{cancel: cancel}, exitInterrupted
		}
		e := Env{Args: strings.Fields(c.line), Stdout: &bytes.Buffer{}, Stderr: errs, Getenv: b.getenv}
		if code := e.Run(ctx); code != want || !strings.HasPrefix(errs.String(), c.errs) {
			t.Errorf("%s: exit %d: %s", c.line, code, errs.String())
		}
		cancel()
		if out, _ := b.run("topics list"); out != "mine\t2\tactive\t1\tlog\t-\t-\t-\t0\t-\t-\n" {
			t.Errorf("after %s the topics are %q", c.line, out)
		}
	}
}
