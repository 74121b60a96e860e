package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/process"
	"github.com/mortarmq/mortarmq/internal/units"
	"github.com/mortarmq/mortarmq/wire/api"
)

type subOptions struct {
	group   string
	count   uint64
	from    string
	exec    string
	noRenew bool
	format  string

	rejectExit *codeList

	parallel int
	untilEnd bool
	maxWait  time.Duration
}

func subFlags(f *pflag.FlagSet, c *call) {
	o := &subOptions{}
	c.values = o
	f.StringVar(&o.group, "group", "", "consumer group; created if it does not exist")
	f.Uint64Var(&o.count, "count", 0, "exit after this many messages; 0 means no limit")
	f.StringVar(&o.from, "from", "", "earliest (the default) or latest: where a new group starts; an existing group continues where it was")
	f.StringVar(&o.exec, "exec", "", "run this shell command for each message instead of printing it; the value is on its standard input; "+
		"exit status 0 acknowledges the message, any other status causes a redelivery")
	f.BoolVar(&o.noRenew, "no-renew", false, "with --exec: do not renew a message's lease while its command runs; "+
		"if the command takes longer than delivery_lease_ms, that is a failed attempt and the message is delivered again")
	o.rejectExit = rejectExitFlag(f)
	f.StringVar(&o.format, "format", "plain", "plain, tsv or json")
	takeWords(f, "from", "format")
	f.IntVar(&o.parallel, "parallel", 0, "with --exec: run up to this many commands concurrently, even within a partition, which loses ordering; "+
		"0 means one for each partition")
	f.BoolVar(&o.untilEnd, "until-end", false, "exit when the group has settled all messages that the topic has now; uses the admin port")
	f.Var((*units.DurationFlag)(&o.maxWait), "max-wait", "exit after this long without a message, such as 5s; 0 means no limit")
}

// parallelMax limits --parallel. It equals the default credit of a partition
// (how many unacknowledged messages the broker sends), so more commands would
// get no message.
const parallelMax = 256

func (o *subOptions) validate() error {
	if o.group == "" {
		return usagef("--group is missing")
	}
	if o.from != "" && o.from != "earliest" && o.from != "latest" {
		return usagef("--from must be earliest or latest, not %q", o.from)
	}
	if o.noRenew && o.exec == "" {
		return usagef("--no-renew requires --exec")
	}
	switch {
	case o.parallel < 0 || o.parallel > parallelMax:
		return usagef("--parallel must be 1 to %d", parallelMax)
	case o.parallel > 0 && o.exec == "":
		return usagef("--parallel requires --exec")
	case o.parallel > 0 && o.noRenew: // leases would expire while messages wait for a free slot
		return usagef("--parallel and --no-renew cannot be combined")
	case o.rejectExit.isSet() && o.exec == "":
		return usagef("--reject-exit requires --exec")
	case o.maxWait < 0:
		return usagef("--max-wait must not be negative")
	}
	return nil
}

// subscriber handles the messages of one sub.
type subscriber struct {
	runner
	o        *subOptions
	stop     context.CancelFunc
	mu       sync.Mutex // guards the fields below
	out      *printer
	reserved uint64
	settled  uint64
	failed   error

	lastHandled time.Time
}

var errCountReached = errors.New("the count is reached")

var subCommand = command{name: "sub", args: "TOPIC --group G", summary: "consume: print messages and acknowledge them", run: sub, flags: subFlags,
	columns: messageColumns, columnsFlag: "--format tsv"}

// sub consumes until a flag ends it or it is interrupted. It acknowledges a
// message after printing it.
func sub(ctx context.Context, c *call) error {
	o := c.values.(*subOptions)
	if err := o.validate(); err != nil {
		return err
	}
	out, err := newPrinter(c, o.format)
	if err != nil {
		return err
	}
	cl, err := c.dial(ctx)
	if err != nil {
		return err
	}
	defer cl.Close()
	run, stop := context.WithCancel(ctx)
	defer stop()
	surviveClosedPipes()
	s := &subscriber{o: o, stop: stop, out: out}
	s.runner = runner{c: c, interrupted: ctx, name: messageName, reason: messageFailure, rejectExit: o.rejectExit, fail: s.abort}
	if err := c.declareTopic(run, cl); err != nil {
		return err
	}
	consumer, err := c.joinGroup(run, cl, o)
	if err != nil {
		return err
	}
	ended := make(chan struct{})
	context.AfterFunc(ctx, func() {
		if n := consumer.Stats().Running; n > 0 && o.exec != "" {
			c.noteWaiting(plural(n, "running command"))
		}
		s.closeIfUnanswered(cl.Close, ended)
	})
	err = s.consume(run, consumer)
	close(ended)
	switch {
	case s.failed != nil:
		return s.failed
	case ctx.Err() != nil && errors.Is(err, client.ErrClosed):
		return fmt.Errorf("%w: the broker does not answer, so the last acknowledged messages may be delivered again", errInterrupted)
	case !errors.Is(err, context.Canceled):
		return err
	case ctx.Err() != nil && o.untilEnd:
		return fmt.Errorf("%w before the end", errInterrupted)
	case ctx.Err() != nil && s.settled < o.count:
		return interruptedAfter(s.settled, o.count)
	}
	return nil // a limit such as --count was reached, or the command had no limit and was interrupted
}

// leaveTimeout limits how long an interrupted sub waits for the broker to
// answer its last ACKs and its LEAVE.
const leaveTimeout = 2 * time.Second

// closeIfUnanswered keeps an interrupted sub from hanging on an unresponsive
// broker. It calls closeClient if the sub is still running leaveTimeout after
// its last handler has returned. It returns early when ended is closed.
func (s *subscriber) closeIfUnanswered(closeClient func() error, ended <-chan struct{}) {
	for wait := leaveTimeout; wait > 0; {
		select {
		case <-ended:
			return
		case <-time.After(wait):
		}
		s.mu.Lock()
		if wait = leaveTimeout; s.reserved == s.settled {
			wait -= time.Since(s.lastHandled)
		}
		s.mu.Unlock()
	}
	_ = closeClient() // sub then gets ErrClosed, and reports it
}

// interruptedAfter returns the error of a command that an interrupt ended after
// n of the requested messages.
func interruptedAfter(n, of uint64) error {
	return fmt.Errorf("%w after %d of %s", errInterrupted, n, plural(of, "message"))
}

// consumerOptions returns the consumer options for mortarmq sub. Unless
// --no-renew is set, the lease of a message is renewed while its --exec command
// runs, and its partition is not reassigned meanwhile. So the command runs only
// once for each message.
func (c *call) consumerOptions(o *subOptions) client.ConsumerOptions {
	return client.ConsumerOptions{
		NoRenew: o.noRenew, PartitionHandlers: o.parallel, FinishBeforeMove: o.exec != "", OnError: alreadyReported,
		OnTrouble: func(err error) { c.notef("%s; waiting until it can be read again", errorText(err)) },
	}
}

// joinGroup joins the group. --from only matters for a new group, so with
// --from joinGroup first tries to join an existing group. If that succeeds, it
// tells the user that the flag is ignored.
func (c *call) joinGroup(ctx context.Context, cl *client.Client, o *subOptions) (*client.Consumer, error) {
	opt := c.consumerOptions(o)
	if o.from != "" {
		opt.GroupMustExist = true
		consumer, err := cl.Consumer(ctx, c.args[0], o.group, opt)
		if err == nil {
			c.notef("group %s already exists and continues where it was; --from is ignored", o.group)
			return consumer, nil
		}
		if !errors.Is(err, client.ErrNotFound) {
			return nil, err
		}
	}
	opt.GroupMustExist, opt.Latest = false, o.from == "latest"
	return cl.Consumer(ctx, c.args[0], o.group, opt)
}

// handle prints a message or runs the command for it. Once --count is reached,
// it releases further messages unhandled.
func (s *subscriber) handle(ctx context.Context, d *client.Delivery) error {
	if !s.reserve() {
		return client.Release(errCountReached)
	}
	var err error
	if s.o.exec != "" {
		err = s.run(ctx, d, shell(s.o.exec))
	} else {
		err = s.write(d)
	}
	s.recordOutcome(err == nil)
	return err
}

// reserve counts one more message against --count, before the message is
// handled. It returns false if the count is used up.
func (s *subscriber) reserve() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.failed != nil || s.o.count > 0 && s.reserved == s.o.count {
		return false
	}
	s.reserved++
	return true
}

// recordOutcome counts a handled message, or frees the reservation of a failed
// one.
func (s *subscriber) recordOutcome(done bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lastHandled = time.Now()
	if !done {
		s.reserved--
		return
	}
	if s.settled++; s.settled == s.o.count {
		s.stop()
	}
}

// write prints a message. If that fails, no later message can be printed
// either. So it ends the sub and releases the message.
func (s *subscriber) write(d *client.Delivery) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	m := message{
		Partition: d.Partition, Sequence: api.Uint64(d.Sequence), Attempt: uint16(d.Attempt),
		ProducerID: api.Uint64(d.ProducerID), ProducerSeq: api.Uint64(d.ProducerSeq), key: d.Key, value: d.Value, headers: headersOf(d),
		priority: d.Priority.UnlessNormal(), options: d.Options(),
	}
	if !d.Time.IsZero() {
		m.Time = api.FormatTime(d.Time)
	}
	err := s.out.print(&m)
	if err == nil {
		err = s.out.out.Flush()
	}
	if err != nil {
		s.failed = fmt.Errorf("writing %s: %w", messageName(d), err)
		if errors.Is(err, syscall.EPIPE) {
			s.failed = errReaderGone
		}
		s.stop()
		return client.Release(err)
	}
	return nil
}

// abort stops the sub, which then exits with err, unless an earlier failure is
// already recorded.
func (s *subscriber) abort(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.failed = cmp.Or(s.failed, err)
	s.stop()
}

func messageName(d *client.Delivery) string {
	return fmt.Sprintf("message %d of partition %d", d.Sequence, d.Partition)
}

// messageFailure returns the text for the dead letter of a message.
func messageFailure(exit *process.ExitError) string {
	if exit.LastLine == "" {
		return exit.Status
	}
	return exit.Status + ": " + exit.LastLine
}

// endPollInterval is the pause between two checks of --until-end.
const endPollInterval = 100 * time.Millisecond

// watchEnd implements --until-end. It returns a function that blocks until the
// group has settled all messages that the topic has now, and then stops the
// sub. It polls the admin port, because a consumer is not told what other
// members have settled, or which messages are waiting for redelivery.
func (s *subscriber) watchEnd(ctx context.Context) (func(), error) {
	a, err := s.c.adminClient(ctx)
	if err != nil {
		return nil, err
	}
	start, err := a.Group(ctx, s.o.group)
	if err == nil && start.Topic != s.c.args[0] {
		err = usagef("--admin and --addr name different brokers")
	}
	if err != nil {
		return nil, fmt.Errorf("--until-end: %w", s.c.adminError(err))
	}
	return func() {
		for g, reported := start, false; !reached(g.Items, start.Items); {
			if sleepUntil(ctx, time.Now().Add(endPollInterval)) != nil {
				return
			}
			if g, err = a.Group(ctx, s.o.group); err != nil && !reported && ctx.Err() == nil {
				s.c.notef("--until-end: %s, trying again", errorText(err))
			}
			reported = err != nil
		}
		s.stop()
	}, nil
}

// reached reports whether a group has settled every message that its partitions
// had when --until-end began to watch. start is the state of the partitions at
// that time, and now is their current state.
func reached(now, start []api.GroupPartition) bool {
	for i, p := range now {
		if p.Lag > 0 && i < len(start) && p.Floor < start[i].LastSeq {
			return false
		}
	}
	return len(now) > 0
}

// watchIdle stops the sub when it has been idle for --max-wait. If there is no
// connection then, the topic may still have messages, so that is an error.
func (s *subscriber) watchIdle(ctx context.Context) {
	for wait := s.o.maxWait; sleepUntil(ctx, time.Now().Add(wait)) == nil; {
		s.mu.Lock()
		if wait = s.o.maxWait; s.reserved == s.settled {
			wait -= time.Since(s.lastHandled)
		}
		if wait <= 0 {
			if s.c.lost.Load() && s.failed == nil {
				s.failed = noBrokerError{errors.New("--max-wait has passed, and there is no connection to a broker")}
			}
			s.stop()
		}
		s.mu.Unlock()
	}
}

// consume runs the consumer until ctx ends, by an interrupt or by s.stop.
func (s *subscriber) consume(ctx context.Context, consumer *client.Consumer) error {
	var watchers sync.WaitGroup
	defer watchers.Wait()
	defer s.stop()
	if s.o.untilEnd {
		if watch, err := s.watchEnd(ctx); err == nil {
			watchers.Go(watch)
		} else {
			s.failed = err
			s.stop() // still call Run below, which leaves the group
		}
	}
	if s.lastHandled = time.Now(); s.o.maxWait > 0 {
		watchers.Go(func() { s.watchIdle(ctx) })
	}
	watchers.Go(func() { s.watchSpare(ctx, consumer) })
	if s.o.parallel == 0 {
		return consumer.Run(ctx, s.handle)
	}
	// The client limits the concurrent handlers of each partition. The
	// semaphore slots limits them across all partitions.
	slots := make(chan struct{}, s.o.parallel)
	return consumer.Run(ctx, func(handling context.Context, d *client.Delivery) error {
		slots <- struct{}{}
		defer func() { <-slots }()
		if err := cmp.Or(ctx.Err(), handling.Err()); err != nil {
			return client.Release(err)
		}
		return s.handle(handling, d)
	})
}

// A sub warns that it has no partition after spareChecks consecutive checks.
// Together they take longer than a usual rebalance, or a group's wait after a
// restart of the broker.
const (
	spareChecks        = 6
	spareCheckInterval = 500 * time.Millisecond
)

// watchSpare warns once if the sub stays without a partition, and so gets no
// messages.
func (s *subscriber) watchSpare(ctx context.Context, consumer *client.Consumer) {
	for n := 0; n < spareChecks; {
		if sleepUntil(ctx, time.Now().Add(spareCheckInterval)) != nil {
			return
		}
		n++
		if s.c.lost.Load() || len(consumer.Assigned()) > 0 {
			n = 0
		}
	}
	s.c.notef("this member of group %s has no partition, and waits until another member gives one up; "+
		"to let any free worker take the next job, use mortarmq work", s.o.group)
}
