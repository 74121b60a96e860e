// Package looptoken lets other goroutines run the turns of an event loop while
// that loop waits. The node's driver and the Go client use it.
package looptoken

import (
	"sync/atomic"
	"time"
)

// Token is the right to run the turns of a loop, and to use its state. A loop
// has one token, so only one goroutine at a time runs turns.
//
// The loop goroutine holds it except while it waits. While it waits the token
// is free, and a goroutine that has new input may acquire it and run the turn
// itself, as a guest. That saves the hand-off to a goroutine that sleeps.
//
// Invariant 1: no event is left without a turn. After Notify has returned, some
// goroutine is guaranteed to gather everything that happened before the call.
// Two rules ensure this. The source of an event first puts it where gather
// finds it, and then calls Notify. The holder first calls ClearPending, and
// then gathers. So when gather misses an event, the Notify comes after
// ClearPending and finds the token in one of these states:
//
//   - held: Notify marks it as pending. A holder that sees the mark runs
//     another turn instead of waiting, or wakes the loop goroutine when it
//     releases.
//   - pending: the mark is there already.
//   - free: Notify wakes the loop goroutine, which acquires the token. If a
//     guest was faster, the loop goroutine marks the token as pending and
//     sleeps on: then the guest wakes it again when it releases.
type Token struct {
	state atomic.Int32
	woken chan struct{} // wakes the loop goroutine; one wake-up is enough
}

// The states. The zero value is held, so no guest can acquire the token before
// the loop runs.
const (
	tokenHeld    int32 = iota
	tokenPending       // held, and something happened since the last ClearPending
	tokenFree
)

// New returns a token that the loop goroutine holds.
func New() Token { return Token{woken: make(chan struct{}, 1)} }

// Notify makes sure that a turn follows. Any goroutine may call it.
func (t *Token) Notify() {
	for {
		switch t.state.Load() {
		case tokenPending:
			return
		case tokenFree:
			t.wake()
			return
		default:
			if t.state.CompareAndSwap(tokenHeld, tokenPending) {
				return
			}
		}
	}
}

// wake wakes the loop goroutine. It does not wait: a wake-up that is in the
// channel already has the same effect.
func (t *Token) wake() {
	select {
	case t.woken <- struct{}{}:
	default:
	}
}

// Pending reports to the holder whether something happened since ClearPending.
func (t *Token) Pending() bool { return t.state.Load() == tokenPending }

// ClearPending is called by the holder, right before it gathers what happened.
func (t *Token) ClearPending() { t.state.Store(tokenHeld) }

// TryAcquire acquires the token if it is free.
func (t *Token) TryAcquire() bool { return t.state.CompareAndSwap(tokenFree, tokenHeld) }

// Release frees the token, and wakes the loop goroutine if something is
// pending. Only the holder leaves the state tokenPending, so the two steps need
// not be one.
func (t *Token) Release() {
	if !t.state.CompareAndSwap(tokenHeld, tokenFree) {
		t.state.Store(tokenFree)
		t.wake()
	}
}

// Wait is for the loop goroutine alone. It frees the token until something
// happens or the timer fires, and then holds it again. It reports whether the
// timer fired. If something is pending it keeps the token and returns at once.
func (t *Token) Wait(timer <-chan time.Time) (fired bool) {
	if !t.state.CompareAndSwap(tokenHeld, tokenFree) {
		return false
	}
	for {
		select {
		case <-t.woken:
		case <-timer:
			fired = true
		}
		if t.reacquire() {
			return fired
		}
	}
}

// reacquire acquires the token for the loop goroutine. When a guest holds it,
// reacquire marks it as pending and returns false: the guest wakes the loop
// goroutine when it releases. An acquired token is pending too, because the
// loop goroutine has not gathered yet what it was woken for.
func (t *Token) reacquire() bool {
	for !t.state.CompareAndSwap(tokenFree, tokenPending) {
		if t.state.CompareAndSwap(tokenHeld, tokenPending) || t.state.Load() == tokenPending {
			return false
		}
	}
	return true
}
