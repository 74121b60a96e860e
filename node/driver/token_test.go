//go:build linux || darwin

package driver

import (
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	_ "github.com/mortarmq/mortarmq/internal/testtime/fixedseed"
	"pgregory.net/rapid"
)

// Goal, invariant 1: one goroutine at a time holds the token, and what was put
// down before a notify is found, whoever calls it and however readers come and
// go.
func TestToken(t *testing.T) {
	const callers, each = 4, 20_000
	tok := newLoopToken()
	var put, found atomic.Int64
	var holders atomic.Int32
	hold := func() {
		if holders.Add(1) != 1 {
			t.Error("two goroutines hold the token")
		}
		tok.clearPending()
		found.Store(put.Load())
		holders.Add(-1)
	}
	var tasks sync.WaitGroup
	for i := range callers {
		tasks.Go(func() {
			for n := range each {
				put.Add(1)
				switch {
				case i%2 == 0 || !tok.tryAcquire():
					tok.notify()
				default:
					hold()
					if n%3 == 0 {
						tok.notify()
					}
					tok.release()
				}
				if n%16 == i {
					runtime.Gosched()
				}
			}
		})
	}
	// The loop goroutine. Its timer fires often and must not matter.
	ticker := time.NewTicker(20 * time.Microsecond)
	defer ticker.Stop()
	for found.Load() < callers*each {
		hold()
		tok.wait(ticker.C)
	}
	tasks.Wait()
}

// Goal: notify alone wakes the loop goroutine, without the help of a timer.
func TestNotifyWakes(t *testing.T) {
	tok := newLoopToken()
	var put atomic.Int64
	found := make(chan int64)
	go func() {
		for {
			tok.clearPending()
			n := put.Load()
			found <- n
			if n == 2000 {
				return
			}
			tok.wait(nil)
		}
	}()
	for n := range int64(2000) {
		put.Store(n + 1)
		if n%2 == 0 && tok.tryAcquire() {
			tok.notify()
			tok.release()
		} else {
			tok.notify()
		}
		for <-found != n+1 {
		}
	}
}

// Goal: in every order of steps, after a notify and until the next clearPending
// the token is pending, or the loop goroutine has been woken.
func TestTokenModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		tok := newLoopToken()
		notified, free := false, false
		for range rapid.IntRange(1, 40).Draw(t, "steps") {
			switch rapid.IntRange(0, 4).Draw(t, "step") {
			case 0:
				tok.notify()
				notified = true
			case 1:
				if got := tok.tryAcquire(); got != free {
					t.Fatalf("tryAcquire: %v, free %v", got, free)
				}
				free = false
			case 2:
				if !free {
					tok.clearPending()
					notified = false
				}
			case 3:
				if !free {
					tok.release()
					free = true
				}
			case 4:
				if free { // the loop goroutine, if it was woken
					select {
					case <-tok.woken:
						if !tok.reacquire() {
							t.Fatal("a free token was not acquired")
						}
						free = false
					default:
					}
				} else if tok.reacquire() {
					t.Fatal("a token that is held was acquired")
				} else {
					notified = true
				}
			}
			if notified && !tok.pending() && len(tok.woken) == 0 {
				t.Fatal("a notify was lost: the token is not pending, and the loop goroutine was not woken")
			}
		}
	})
}
