package cli

import (
	"cmp"
	"context"
	"io"
	"log/slog"
	stdnet "net"
	"net/http"
	"time"

	"github.com/spf13/pflag"
	"golang.org/x/net/netutil"

	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/outbox"
	"github.com/mortarmq/mortarmq/internal/units"
)

const databaseHelp = "the `URL` of the database, such as postgresql://shop@db/shop; by default MORTARMQ_DATABASE. The PG* variables fill in the rest"

type outboxOptions struct {
	database string
	access   outbox.Access
	queue    string
	metrics  string
	lease    time.Duration
	poll     time.Duration
	untilEnd bool
}

func outboxFlags(f *pflag.FlagSet, c *call) {
	o := &outboxOptions{lease: outbox.DefaultLease, poll: 25 * time.Millisecond}
	c.values = o
	// MORTARMQ_DATABASE is not used as the flag's default, because --help would
	// print its value.
	f.StringVar(&o.database, "database", "", databaseHelp)
}

func outboxRetryFlags(f *pflag.FlagSet, c *call) {
	outboxFlags(f, c)
	o := c.values.(*outboxOptions)
	o.access = outbox.ReadWrite
	f.StringVar(&o.queue, "queue", "", "release only the rows of this queue")
}

func outboxRelayFlags(f *pflag.FlagSet, c *call) {
	outboxFlags(f, c)
	o := c.values.(*outboxOptions)
	o.access = outbox.ReadWrite
	f.StringVar(&o.metrics, "listen-metrics", "", "serve /metrics at this `HOST:PORT`, without a token")
	f.Var((*units.DurationFlag)(&o.lease), "lease", "how long the other relays wait for this one if it dies")
	f.Var((*units.DurationFlag)(&o.poll), "poll", "polling interval for the table; an idle relay stretches it up to five times, but not beyond 125ms")
	f.BoolVar(&o.untilEnd, "until-end", false, "exit when no row waits; parked ones do not count")
}

// withOutbox turns a function that uses the database into a command.
func withOutbox(run func(context.Context, *call, *outbox.Table) error) func(context.Context, *call) error {
	return func(ctx context.Context, c *call) error {
		o := c.values.(*outboxOptions)
		t, err := outbox.Open(cmp.Or(o.database, c.Getenv("MORTARMQ_DATABASE")), o.access)
		if err != nil {
			return usagef("%v", err)
		}
		defer t.Close()
		return run(ctx, c, t)
	}
}

var outboxSchemaCommand = command{name: "outbox schema", summary: "print the SQL that creates the outbox in PostgreSQL", run: outboxSchema, offline: true}

func outboxSchema(_ context.Context, c *call) error {
	_, err := io.WriteString(c.Stdout, outbox.Schema)
	return err
}

var outboxRelayCommand = command{name: "outbox relay", summary: "publish each committed row of the outbox, and delete it",
	run: withOutbox(outboxRelay), flags: outboxRelayFlags,
	details: "A queue that does not exist is created. If you run several relays, only one is active.\nIt waits through outages of the broker and the database."}

func outboxRelay(ctx context.Context, c *call, t *outbox.Table) error {
	o := c.values.(*outboxOptions)
	if o.lease < time.Second || o.lease > time.Minute {
		return usagef("--lease must be 1s to 1m")
	}
	if o.poll < time.Millisecond || o.poll > time.Minute {
		return usagef("--poll must be 1ms to 1m")
	}
	surviveClosedPipes()
	r := &outbox.Relay{Table: t, Dial: c.dial, Log: slog.New(slog.NewTextHandler(c.Stderr, nil)), Lease: o.lease, Poll: o.poll, UntilEnd: o.untilEnd}
	if o.metrics != "" {
		listener, err := stdnet.Listen("tcp", o.metrics)
		if err != nil {
			return usagef("--listen-metrics: %v", err)
		}
		const connectionsMax, timeout = 64, 15 * time.Second
		server := &http.Server{Handler: outbox.Metrics(r), ReadTimeout: timeout, WriteTimeout: timeout, MaxHeaderBytes: 16 << 10}
		defer server.Close()
		go server.Serve(netutil.LimitListener(listener, connectionsMax))
		r.Log.Info("serving metrics", "addr", listener.Addr())
	}
	err := r.Run(ctx)
	if ctx.Err() != nil && o.untilEnd {
		return errInterrupted
	}
	return err
}

var outboxStatusCommand = command{name: "outbox status", summary: "count the rows of the outbox, by queue",
	run: withOutbox(outboxStatus), flags: outboxFlags, offline: true, columns: columnList("queue waiting parked oldest_ms error"),
	details: "oldest_ms is the age of the oldest waiting row, and error is the error of the first parked row."}

func outboxStatus(ctx context.Context, c *call, t *outbox.Table) error {
	if err := t.CheckVisible(ctx); err != nil {
		return err
	}
	queues, err := t.Status(ctx)
	if err != nil {
		return err
	}
	active, err := t.HasRelay(ctx)
	if err != nil {
		return err
	}
	if !active {
		c.notef("no relay is active: none runs, or none reaches the broker")
	}
	out := c.table()
	for _, q := range queues {
		out.row(q.Queue, q.Waiting, q.Parked, q.OldestMillis, textCell(q.Error))
	}
	return out.print()
}

var outboxRetryCommand = command{name: "outbox retry", summary: "release the parked rows of the outbox",
	run: withOutbox(outboxRetry), flags: outboxRetryFlags, offline: true, columns: columnList("released")}

func outboxRetry(ctx context.Context, c *call, t *outbox.Table) error {
	released, err := t.Retry(ctx, c.values.(*outboxOptions).queue)
	if err != nil {
		return err
	}
	out := c.table()
	out.row(released)
	return out.print()
}
