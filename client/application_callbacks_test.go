package client

import (
	"context"
	"errors"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client/internal/testnode"
	"github.com/mortarmq/mortarmq/wire"
)

// Goal: the callback of a publish may end its goroutine. All others are called,
// in order, and Flush and Close return.
func TestGoexitInPublishCallback(t *testing.T) {
	s := serve(t)
	c := dial(t, s, Options{})
	p := producer(t, c, "orders", ProducerOptions{})
	var calls atomic.Int32
	for i := range 200 {
		err := p.PublishAsync(t.Context(), Message{Partition: InPartition(0)}, func(Result, error) {
			if n := calls.Add(1); n != int32(i)+1 {
				t.Errorf("callback %d is the %dth", i, n)
			}
			if i%7 == 0 {
				runtime.Goexit()
			}
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	if err := p.Flush(t.Context()); err != nil || calls.Load() != 200 {
		t.Fatalf("%d callbacks, %v", calls.Load(), err)
	}
	if err := p.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// Goal: a handler, and each callback of a consumer, may end its goroutine. All
// messages are handled, and Run ends after a stop.
func TestGoexitInConsumerCallbacks(t *testing.T) {
	s := serve(t)
	for p := range 4 {
		feed(t, s, p, 20)
	}
	c := dial(t, s, Options{})
	goexit := func(uint16) { runtime.Goexit() }
	var runs atomic.Int32
	cons, done := runConsumer(t, c, ConsumerOptions{OnAssigned: goexit, OnRevoked: goexit, OnLost: goexit,
		OnError: func(*Delivery, error) { runtime.Goexit() }}, func(context.Context, *Delivery) error {
		switch runs.Add(1) % 4 {
		case 1:
			runtime.Goexit()
		case 2:
			return errors.New("once more")
		case 3:
			panic("oh")
		}
		return nil
	})
	other := dial(t, s, Options{}) // takes half of the partitions
	_, otherDone := runConsumer(t, other, ConsumerOptions{}, func(context.Context, *Delivery) error { return nil })
	await(t, "all settled", func() bool { return unsettled(s) == 0 })
	if err := cons.Stop(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	s.Cut() // there is nothing to lose for OnLost any more; the other consumer continues
	other.Close()
	if err := <-otherDone; !errors.Is(err, ErrClosed) {
		t.Fatal(err)
	}
}

// Goal: Close may be called from every callback and from a handler, and returns
// there. Run then returns ErrClosed.
func TestCloseInside(t *testing.T) {
	for _, where := range []string{"OnConnection", "lost connection", "publish", "handler", "OnAssigned", "OnRevoked", "OnLost", "OnError"} {
		t.Run(where, func(t *testing.T) {
			s := serve(t)
			feed(t, s, 0, 3)
			closer := &insideCloser{where: where, ready: make(chan struct{}), closed: make(chan struct{})}
			closer.c = dial(t, s, Options{OnConnection: func(_ string, err error) {
				closer.call(map[bool]string{true: "OnConnection", false: "lost connection"}[err == nil])
			}})
			close(closer.ready)
			p, err := closer.c.Producer(t.Context(), "orders", ProducerOptions{})
			if err == nil {
				_ = p.PublishAsync(t.Context(), Message{}, func(Result, error) { closer.call("publish") }) // fails if the Client is closed already
			}
			cons, done := closer.consume(t)
			switch where {
			case "lost connection", "OnLost":
				await(t, "assigned", func() bool { return len(cons.Assigned()) == 4 })
				s.Cut()
			case "OnRevoked":
				await(t, "assigned", func() bool { return len(cons.Assigned()) == 4 })
				go cons.Stop(context.WithoutCancel(t.Context()))
			}
			select {
			case <-closer.closed:
			case <-time.After(time.Minute):
				t.Fatal("Close hangs")
			}
			select {
			case err := <-done:
				if err != nil && !errors.Is(err, ErrClosed) {
					t.Fatal(err)
				}
			case <-time.After(time.Minute):
				t.Fatal("Run hangs")
			}
		})
	}
}

// insideCloser closes a Client in one of its callbacks.
type insideCloser struct {
	c      *Client
	where  string
	ready  chan struct{} // closed when c is set
	closed chan struct{} // closed when Close has returned
	once   sync.Once
}

// call is called in each callback.
func (x *insideCloser) call(at string) {
	if at == x.where {
		<-x.ready
		x.c.Close()
		x.once.Do(func() { close(x.closed) })
	}
}

// consume runs a consumer. The channel gets what Run returns.
func (x *insideCloser) consume(t *testing.T) (*Consumer, <-chan error) {
	done := make(chan error, 1)
	cons, err := x.c.Consumer(t.Context(), "orders", "g", ConsumerOptions{
		OnAssigned: func(uint16) { x.call("OnAssigned") }, OnRevoked: func(uint16) { x.call("OnRevoked") },
		OnLost: func(uint16) { x.call("OnLost") }, OnError: func(*Delivery, error) { x.call("OnError") }})
	if err != nil {
		done <- err
		return nil, done
	}
	go func() {
		done <- cons.Run(context.Background(), func(context.Context, *Delivery) error {
			x.call("handler")
			return errors.New("again")
		})
	}()
	return cons, done
}

// Goal: OnConnection may take its time and end its goroutine. The Client works
// on, and OnConnection is called for the next connection.
func TestOnConnectionTakesItsTime(t *testing.T) {
	s := serve(t)
	calls := make(chan error, 16)
	hold := make(chan struct{})
	c := dial(t, s, Options{OnConnection: func(_ string, err error) {
		<-hold
		calls <- err
		runtime.Goexit()
	}})
	p := producer(t, c, "orders", ProducerOptions{})
	if _, err := p.Publish(t.Context(), Message{}); err != nil {
		t.Fatal(err)
	}
	s.Cut()
	if _, err := p.Publish(t.Context(), Message{}); err != nil {
		t.Fatal(err)
	}
	close(hold)
	for i := range 3 {
		if err := <-calls; (err != nil) != (i == 1) {
			t.Fatalf("call %d: %v", i, err)
		}
	}
}

// Goal: Stats returns how long the oldest handler has been running, and its
// message.
func TestStats(t *testing.T) {
	s := serve(t)
	feed(t, s, 2, 5)
	c := dial(t, s, Options{})
	hold := make(chan struct{})
	begun := make(chan struct{}, 5)
	cons, _ := runConsumer(t, c, ConsumerOptions{HandlerMax: time.Hour}, func(context.Context, *Delivery) error {
		begun <- struct{}{}
		<-hold
		return nil
	})
	<-begun
	st := cons.Stats()
	for st.OldestRunning == 0 { // the system's clock moves in steps
		st = cons.Stats()
	}
	if st.Running != 1 || st.OldestRunning <= 0 || st.OldestPartition != 2 || st.OldestSequence != 1 {
		t.Fatalf("%+v", st)
	}
	if later := cons.Stats(); later.OldestRunning < st.OldestRunning {
		t.Fatalf("%+v then %+v", st, later)
	}
	close(hold)
	await(t, "all settled", func() bool { return unsettled(s) == 0 })
	await(t, "nothing runs", func() bool { return cons.Stats() == ConsumerStats{} })
}

// Goal: a publish that is in flight when its topic is replaced fails with
// ErrTopicReplaced and ErrOutcomeUnknown. The producer continues with the new
// topic and its partitions.
func TestTopicReplaced(t *testing.T) {
	s := serve(t)
	c := dial(t, s, Options{})
	p := producer(t, c, "orders", ProducerOptions{})
	if _, err := p.Publish(t.Context(), Message{Partition: InPartition(0)}); err != nil {
		t.Fatal(err)
	}
	s.Lock()
	s.Broker.RefuseAfter = func(op wire.Op) (wire.Code, string) {
		if op == wire.OpPub { // the message is stored, but the answer never arrives
			s.Broker.RefuseAfter = nil
			s.Broker.Restore(2, 1)
			s.Broker.Declare("billing", 4)
			s.Broker.Declare("orders", 6)
		}
		return wire.CodeOK, ""
	}
	s.Unlock()
	if _, err := p.Publish(t.Context(), Message{Partition: InPartition(0)}); !errors.Is(err, ErrTopicReplaced) || !errors.Is(err, ErrOutcomeUnknown) {
		t.Fatal(err)
	}
	if _, err := p.Publish(t.Context(), Message{Partition: InPartition(5)}); err != nil || p.Partitions() != 6 {
		t.Fatalf("%d partitions, %v", p.Partitions(), err)
	}
	s.Lock()
	defer s.Unlock()
	if n := len(s.Broker.Topic("billing").Logs[0]); n > 0 {
		t.Fatalf("%d messages in another topic", n)
	}
}

// Goal: a delivery has the time when the message was stored.
func TestDeliveryTime(t *testing.T) {
	s := serve(t)
	feed(t, s, 0, 1)
	c := dial(t, s, Options{})
	times := make(chan time.Time, 1)
	runConsumer(t, c, ConsumerOptions{}, func(_ context.Context, d *Delivery) error {
		times <- d.Time
		return nil
	})
	if at := <-times; at.UnixMilli() < testnode.WallAtZero || at.UnixMilli() > testnode.WallAtZero+3600_000 {
		t.Fatal(at)
	}
}
