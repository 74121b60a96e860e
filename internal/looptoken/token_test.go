package looptoken

import (
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pgregory.net/rapid"
)

// Goal, invariant 1: one goroutine at a time holds the token, and what was put
// down before a Notify is found, whoever calls it and however guests come and
// go.
func TestToken(t *testing.T) {
	const callers, each = 4, 20_000
	tok := New()
	var put, found atomic.Int64
	var holders atomic.Int32
	hold := func() {
		if holders.Add(1) != 1 {
			t.Error("two goroutines hold the token")
		}
		tok.ClearPending()
		found.Store(put.Load())
		holders.Add(-1)
	}
	var tasks sync.WaitGroup
	for i := range callers {
		tasks.Go(func() {
			for n := range each {
				put.Add(1)
				switch {
				case i%2 == 0 || !tok.TryAcquire():
					tok.Notify()
				default:
					hold()
					if n%3 == 0 {
						tok.Notify()
					}
					tok.Release()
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
		tok.Wait(ticker.C)
	}
	tasks.Wait()
}

// Goal: Notify alone wakes the loop goroutine, without the help of a timer.
func TestNotifyWakes(t *testing.T) {
	tok := New()
	var put atomic.Int64
	found := make(chan int64)
	go func() {
		for {
			tok.ClearPending()
			n := put.Load()
			found <- n
			if n == 2000 {
				return
			}
			tok.Wait(nil)
		}
	}()
	for n := range int64(2000) {
		put.Store(n + 1)
		if n%2 == 0 && tok.TryAcquire() {
			tok.Notify()
			tok.Release()
		} else {
			tok.Notify()
		}
		for <-found != n+1 {
		}
	}
}

// Goal: in every order of steps, after a Notify and until the next ClearPending
// the token is pending, or the loop goroutine has been woken.
func TestTokenModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		tok := New()
		notified, free := false, false
		for range rapid.IntRange(1, 40).Draw(t, "steps") {
			switch rapid.IntRange(0, 4).Draw(t, "step") {
			case 0:
				tok.Notify()
				notified = true
			case 1:
				if got := tok.TryAcquire(); got != free {
					t.Fatalf("TryAcquire: %v, free %v", got, free)
				}
				free = false
			case 2:
				if !free {
					tok.ClearPending()
					notified = false
				}
			case 3:
				if !free {
					tok.Release()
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
			if notified && !tok.Pending() && len(tok.woken) == 0 {
				t.Fatal("a Notify was lost: the token is not pending, and the loop goroutine was not woken")
			}
		}
	})
}
