//go:build linux || darwin

package driver

import (
	"bytes"
	"context"
	"math/rand/v2"
	"runtime/debug"
	"sync"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/clock/osclock"
	"github.com/mortarmq/mortarmq/internal/looptoken"
	"github.com/mortarmq/mortarmq/internal/unexported"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/net/pipe"
	"github.com/mortarmq/mortarmq/node"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/wire"
)

// isGuest reports whether the caller runs within the turn of a guest.
func isGuest() bool { return bytes.Contains(debug.Stack(), []byte("runAsGuest")) }

// Goal: a guest that releases the token wakes the loop goroutine if there is
// work left, or if the timer has fired. Before that work is done no other
// guest runs a turn.
func TestReleaseFromGuest(t *testing.T) {
	d := &Driver{clock: osclock.New(), token: looptoken.New()}
	l := newLoop(d)
	d.loop = l
	l.now = d.clock.Read().Mono
	for _, c := range []struct {
		name   string
		change func()
		woken  bool
	}{
		{"nothing", func() {}, false},
		{"a timer to be set", func() { l.out.Deadline = l.now.Add(clock.Hour) }, false},
		{"a timer that runs", func() { l.timerAt, l.out.Deadline = l.now.Add(clock.Hour), clock.Never }, false},
		{"a timer that has fired", func() { l.timerAt, l.out.Deadline = l.now, l.now.Add(clock.Hour) }, true},
		{"a deadline that has passed", func() { l.out.Deadline = l.now }, true},
		{"disk requests", func() { l.diskDue = true }, true},
		{"an exit", func() { l.out.Exit = &node.Exit{} }, true},
		{"a second stop", func() { d.stop.Store(2) }, true},
	} {
		l.timerAt, l.out.Deadline, l.out.Exit, l.diskDue = clock.Never, clock.Never, nil, false
		d.token.ClearPending()
		c.change()
		if woken := l.isNeeded(); woken != c.woken {
			t.Errorf("%s: the loop goroutine is needed: %v", c.name, woken)
		}
		l.releaseFromGuest()
		if l.diskDue || l.out.Exit != nil {
			d.runFromReader(nil) // a turn would panic, because there is no node
		}
		if !d.token.TryAcquire() {
			t.Fatalf("%s: the token was not released", c.name)
		}
		if c.woken {
			d.token.Wait(nil) // it returns only after a wake-up
		}
	}
	l.timer.Stop()
}

// Goal: a reader's turn that ends the node, and has disk requests at the same
// time, is the last turn.
func TestExitInReadersTurn(t *testing.T) {
	d, s := openStalling(t)
	exited := false // belongs to the holder of the token
	turned := make(chan struct{}, 1)
	s.claimed = func() {
		if isGuest() && !exited {
			exited = true
			d.loop.out.Exit = &node.Exit{}
		}
	}
	s.polled = func() {
		if exited {
			select {
			case turned <- struct{}{}:
			default:
			}
		}
	}
	b := runDriver(t, d)
	p, _ := b.connected()
	go func() {
		frame := append(declare(), publish()...)
		for {
			if _, err := p.Write(frame); err != nil {
				return
			}
			// Only an idle journal is written inline. A slow disk would never
			// be idle if the next requests did not wait for the answers.
			for range 2 {
				if _, err := p.frame(); err != nil {
					return
				}
			}
			time.Sleep(time.Millisecond) // so that the loop goroutine waits, and the next turn is a reader's
		}
	}()
	select {
	case err := <-b.ended:
		if err != nil {
			t.Error(err)
		}
	case <-turned:
		t.Error("there was a turn after the exit")
		b.stopAndWait()
	}
}

// Goal: every request is answered, however often the token changes hands:
// clients publish and ping with pauses of their own, and the admin side asks
// beside them.
func TestManyReaders(t *testing.T) {
	b := runDriver(t, openDriver(t, t.TempDir()))
	b.declared()
	var tasks sync.WaitGroup
	for i := range 6 {
		p, _ := b.connected()
		r := rand.New(rand.NewPCG(7, uint64(i)))
		tasks.Go(func() {
			for range 400 {
				o, frame := wire.OpPub, publish()
				if r.IntN(3) == 0 {
					o, frame = wire.OpPing, ping()
				}
				n := 1 + r.IntN(3)
				for range n {
					if _, err := p.Write(frame); err != nil {
						t.Error(err)
						return
					}
				}
				for range n {
					f, err := p.frame()
					if err != nil || wire.Op(f[0]) != wire.OpOK || wire.Op(f[1]) != o {
						t.Errorf("%q, %v instead of OK to %v", f, err, o)
						return
					}
				}
				time.Sleep(time.Duration(r.IntN(4)) * 50 * time.Microsecond)
			}
		})
	}
	tasks.Go(func() {
		for range 300 {
			if _, err := b.Query(context.Background(), inspect.Query{Kind: inspect.QueryBroker}); err != nil {
				t.Error(err)
			}
			time.Sleep(200 * time.Microsecond)
		}
	})
	tasks.Wait()
	b.stopAndWait()
}

// pipeClient sends its requests as a guest, as the handler of an HTTP request
// does.
type pipeClient struct {
	driver *Driver
	pipes  *pipe.Network
	woken  chan bool // whether a guest has sent what there is to poll
}

func dialPipe(d *Driver) *pipeClient {
	c := &pipeClient{driver: d, woken: make(chan bool, 1)}
	c.pipes = d.Pipes().NewClient(func() { c.woken <- isGuest() })
	c.pipes.Submit([]net.Request{{Kind: net.RequestDial, Conn: 1, Addr: pipe.Addr}})
	c.await()
	c.send((&wire.Connect{ProtocolVersion: wire.Version}).Append(nil))
	c.await()
	c.send(declare())
	c.await()
	return c
}

func (c *pipeClient) send(frame []byte) {
	time.Sleep(time.Millisecond) // so that the loop goroutine usually waits
	unexported.Of(c.driver).RunAfter(func() { c.pipes.Submit([]net.Request{{Kind: net.RequestSend, Conn: 1, Data: frame}}) })
}

func (c *pipeClient) await() (response []byte, byGuest bool) {
	byGuest = <-c.woken
	return c.pipes.Poll(nil, 1<<10)[0].Data, byGuest
}

// Goal: the sender of a publish to an idle node commits it and makes the
// response itself.
func TestPipeWithoutHandOff(t *testing.T) {
	b := runDriver(t, openDriver(t, t.TempDir()))
	defer b.stopAndWait()
	<-b.Ready()
	c := dialPipe(b.Driver)
	for range 10_000 {
		c.send(publish())
		if response, byGuest := c.await(); byGuest && wire.Op(response[4]) == wire.OpOK {
			return
		}
	}
	t.Error("the loop goroutine has made every response")
}

// Goal: a stalled disk does not keep a guest, which may have a timeout or a new
// leader to attend to. The response follows when the write is durable.
func TestStalledGuestReturns(t *testing.T) {
	d, s := openStalling(t)
	b := runDriver(t, d)
	defer b.stopAndWait()
	<-b.Ready()
	c := dialPipe(d)
	s.on.Store(true)
	defer close(s.release)
	defer s.on.Store(false)
	for wasGuest := false; !wasGuest; {
		c.send(publish())
		select {
		case <-c.woken: // the disk's worker has made this write
			c.pipes.Poll(nil, 1<<10)
			continue
		case <-s.stalled:
		}
		wasGuest = s.guestHeld
		if len(c.woken) > 0 {
			t.Error("a publish was answered before it was durable")
		}
		s.release <- struct{}{}
		if response, _ := c.await(); wire.Op(response[4]) != wire.OpOK {
			t.Fatalf("the response is %q", response)
		}
	}
}
