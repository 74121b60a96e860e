package client

import (
	"context"
	"errors"
	"fmt"
	"log"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client/internal/testnode"
	"github.com/mortarmq/mortarmq/wire"
)

// runConsumer starts a consumer. The channel gets what Run returns.
func runConsumer(t *testing.T, c *Client, opt ConsumerOptions, h Handler) (*Consumer, <-chan error) {
	t.Helper()
	s, err := c.Consumer(t.Context(), "orders", "g", opt)
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() { done <- s.Run(context.Background(), h) }()
	return s, done
}

func feed(t testing.TB, s *testnode.Server, partition, n int) {
	s.Lock()
	defer s.Unlock()
	topic := s.Broker.Declare("orders", 0)
	values := make([][]byte, n)
	for i := range values {
		values[i] = fmt.Appendf(nil, "%d/%d", partition, i)
	}
	s.Broker.Publish(topic, partition, values...)
	s.Flush()
}

func unsettled(s *testnode.Server) int {
	s.Lock()
	defer s.Unlock()
	if g := s.Broker.Group("g"); g != nil {
		return g.Unsettled()
	}
	return -1
}

// await waits until done returns true, which other goroutines cause.
func await(t *testing.T, what string, done func() bool) {
	t.Helper()
	for t.Context().Err() == nil {
		if done() {
			return
		}
		time.Sleep(time.Millisecond)
	}
	t.Fatal("never came: " + what)
}

// Goal: every message is handled, for each partition in order and one at a
// time. A stop leaves the group.
func TestConsume(t *testing.T) {
	s := serve(t)
	for p := range 4 {
		feed(t, s, p, 500)
	}
	c := dial(t, s, Options{})
	var busy [4]atomic.Int32
	var next [4]int
	var n atomic.Int32
	cons, done := runConsumer(t, c, ConsumerOptions{}, func(ctx context.Context, d *Delivery) error {
		if busy[d.Partition].Add(1) != 1 {
			t.Errorf("two handlers on partition %d", d.Partition)
		}
		defer busy[d.Partition].Add(-1)
		if want := fmt.Sprintf("%d/%d", d.Partition, next[d.Partition]); string(d.Value) != want {
			t.Errorf("%q, want %q", d.Value, want)
		}
		next[d.Partition]++
		n.Add(1)
		return nil
	})
	await(t, "all settled", func() bool { return unsettled(s) == 0 })
	if n.Load() != 2000 || len(cons.Assigned()) != 4 {
		t.Fatalf("%d handled, %v", n.Load(), cons.Assigned())
	}
	if err := cons.Stop(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	s.Lock()
	defer s.Unlock()
	if s.Broker.Group("g").Members() != 0 {
		t.Fatal("it did not leave")
	}
	if err := cons.Run(t.Context(), nil); !errors.Is(err, ErrRunning) {
		t.Fatal(err)
	}
}

// Goal: each result of a handler, including panics and Goexit, settles its
// message as documented, and the next messages are handled.
func TestHandlerResults(t *testing.T) {
	s := serve(t)
	feed(t, s, 0, 8)
	c := dial(t, s, Options{})
	var mu sync.Mutex
	var errs []error
	cons, done := runConsumer(t, c, ConsumerOptions{OnError: func(_ *Delivery, err error) {
		mu.Lock()
		defer mu.Unlock()
		errs = append(errs, err)
	}}, func(_ context.Context, d *Delivery) error {
		d.Progress()
		if d.Attempt > 1 {
			if !d.Redelivered {
				t.Errorf("%+v", d)
			}
			return nil
		}
		switch d.Sequence {
		case 1:
			return Reject(errors.New("poison"))
		case 2:
			return fmt.Errorf("wrapped: %w", Release(nil))
		case 3:
			return RetryAfter(time.Millisecond, errors.New("soon"))
		case 4:
			panic("oh")
		case 5:
			runtime.Goexit()
		case 6:
			return ReleaseAfter(time.Millisecond, nil)
		case 7:
			return errors.New("plain")
		}
		return nil
	})
	await(t, "all settled", func() bool { return unsettled(s) == 0 })
	if err := cons.Stop(t.Context()); err != nil {
		t.Fatal(err)
	}
	<-done
	s.Lock()
	defer s.Unlock()
	g := s.Broker.Group("g")
	for seq := uint64(1); seq <= 8; seq++ {
		how, times := testnode.Acked, 2
		if seq == 1 {
			how, times = testnode.DeadLettered, 1
		}
		if seq == 8 {
			times = 1
		}
		if g.Settled[0][seq] != how || g.Delivered[0][seq] != times {
			t.Errorf("message %d: settled %d, delivered %d times", seq, g.Settled[0][seq], g.Delivered[0][seq])
		}
	}
	var p *PanicError
	if len(errs) != 7 || !slices.ContainsFunc(errs, func(err error) bool { return errors.As(err, &p) && p.Value == "oh" }) {
		t.Errorf("OnError: %v", errs)
	}
}

// Goal: members share the partitions. A partition moves only after OnRevoked.
func TestRebalance(t *testing.T) {
	s := serve(t)
	c := dial(t, s, Options{})
	for p := range 4 {
		feed(t, s, p, 100)
	}
	var mu sync.Mutex
	owner := map[uint16]int{} // by partition: the consumer that believes to own it
	options := func(member int) ConsumerOptions {
		return ConsumerOptions{
			OnAssigned: func(p uint16) {
				mu.Lock()
				defer mu.Unlock()
				if owner[p] != 0 {
					t.Errorf("%d gets partition %d, which is still with %d", member, p, owner[p])
				}
				owner[p] = member
			},
			OnRevoked: func(p uint16) {
				mu.Lock()
				defer mu.Unlock()
				if owner[p] != member {
					t.Errorf("%d loses partition %d, which is with %d", member, p, owner[p])
				}
				owner[p] = 0
			},
			OnLost: func(p uint16) { t.Errorf("%d has lost partition %d", member, p) },
		}
	}
	handler := func(member int) Handler {
		return func(_ context.Context, d *Delivery) error {
			mu.Lock()
			defer mu.Unlock()
			if owner[d.Partition] != member {
				t.Errorf("%d handles partition %d of %d", member, d.Partition, owner[d.Partition])
			}
			return nil
		}
	}
	first, done1 := runConsumer(t, c, options(1), handler(1))
	await(t, "all with the first", func() bool { return len(first.Assigned()) == 4 })
	second, done2 := runConsumer(t, dial(t, s, Options{}), options(2), handler(2))
	await(t, "half each", func() bool { return len(first.Assigned()) == 2 && len(second.Assigned()) == 2 })
	await(t, "all settled", func() bool { return unsettled(s) == 0 })
	if err := first.Stop(t.Context()); err != nil {
		t.Fatal(err)
	}
	await(t, "all with the second", func() bool { return len(second.Assigned()) == 4 })
	if err := second.Stop(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(<-done1, <-done2); err != nil {
		t.Fatal(err)
	}
	for p, member := range owner {
		if member != 0 {
			t.Errorf("partition %d is still with %d", p, member)
		}
	}
}

// Goal: as many handlers run for a partition as there are messages, up to
// PartitionHandlers, also when the messages come one after the other.
func TestPartitionHandlers(t *testing.T) {
	s := serve(t)
	c := dial(t, s, Options{})
	var busy, most atomic.Int32
	release := make(chan struct{})
	cons, done := runConsumer(t, c, ConsumerOptions{PartitionHandlers: 8}, func(context.Context, *Delivery) error {
		n := busy.Add(1)
		defer busy.Add(-1)
		for m := most.Load(); n > m && !most.CompareAndSwap(m, n); m = most.Load() {
		}
		<-release
		return nil
	})
	for i := range 8 {
		feed(t, s, 0, 1)
		await(t, fmt.Sprintf("handler %d", i+1), func() bool { return busy.Load() == int32(i+1) })
	}
	feed(t, s, 0, 50)
	close(release)
	await(t, "the end", func() bool { return unsettled(s) == 0 })
	if most.Load() != 8 {
		t.Fatalf("%d handlers at once", most.Load())
	}
	if err := cons.Stop(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := <-done; err != nil {
		t.Fatal(err)
	}
}

// Goal: OnTrouble is called once when the broker cannot read its data. Run
// continues and handles what comes later.
func TestOnTrouble(t *testing.T) {
	s := serve(t)
	feed(t, s, 0, 3)
	var healed atomic.Bool
	s.Lock()
	s.Broker.Refuse = func(op wire.Op) (wire.Code, string) {
		if op == wire.OpPull && !healed.Load() {
			return wire.CodeInternal, "partition 0 is damaged"
		}
		return wire.CodeOK, ""
	}
	s.Unlock()
	c := dial(t, s, Options{})
	var calls atomic.Int32
	cons, done := runConsumer(t, c, ConsumerOptions{OnTrouble: func(err error) {
		if code, _ := CodeOf(err); code != wire.CodeInternal {
			t.Errorf("%v", err)
		}
		calls.Add(1)
	}}, func(context.Context, *Delivery) error { return nil })
	pulls := func() int {
		s.Lock()
		defer s.Unlock()
		return int(s.Broker.Requests[wire.OpPull])
	}
	await(t, "several refusals", func() bool { return pulls() > 5 && calls.Load() > 0 })
	healed.Store(true)
	await(t, "all settled", func() bool { return unsettled(s) == 0 })
	if err := cons.Stop(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := <-done; err != nil || calls.Load() != 1 {
		t.Fatalf("%v, called %d times", err, calls.Load())
	}
}

// quotaLog counts the log lines about groups_max_bytes.
type quotaLog struct{ atomic.Int32 }

func (l *quotaLog) Write(line []byte) (int, error) {
	if strings.Contains(string(line), "groups_max_bytes") {
		l.Add(1)
	}
	return len(line), nil
}

// Goal: a consumer or worker whose group does not fit logs that once, keeps
// trying, and does not call OnTrouble.
func TestGroupWithoutRoom(t *testing.T) {
	defer log.SetOutput(log.Writer())
	onTrouble := func(err error) { t.Errorf("OnTrouble: %v", err) }
	for who, refused := range map[string]wire.Op{"consumer": wire.OpSub, "worker": wire.OpSub, "first worker of a queue": wire.OpDeclare} {
		var warnings quotaLog
		log.SetOutput(&warnings)
		s, refusals := serve(t), 0
		ctx, cancel := context.WithCancel(t.Context())
		s.Lock()
		s.Broker.Refuse = func(op wire.Op) (wire.Code, string) {
			if op != refused {
				return wire.CodeOK, ""
			}
			refusals++
			if refusals == 3 {
				cancel()
			}
			return wire.CodeQuotaExceeded, "groups_max_bytes is used up"
		}
		s.Unlock()
		c := dial(t, s, Options{})
		var err error
		if who == "consumer" {
			_, err = c.Consumer(ctx, "orders", "g", ConsumerOptions{OnTrouble: onTrouble})
		} else {
			_, err = c.Worker(ctx, "mails", WorkerOptions{OnTrouble: onTrouble})
		}
		await(t, "a warning", func() bool { return warnings.Load() > 0 })
		if !errors.Is(err, context.Canceled) || warnings.Load() != 1 {
			t.Fatalf("%s: %v, with %d warnings", who, err, warnings.Load())
		}
	}
}
