package admin

import (
	"context"
	"sync"
)

// budget is an amount that requests share. Claims are granted in the order in
// which they come, so small claims cannot starve a large one.
type budget struct {
	mu      sync.Mutex
	free    int
	waiting []*claim
}

type claim struct {
	n       int
	granted chan struct{} // closed when the claim is granted
}

// acquire waits until n is granted. It returns false when ctx ends first.
func (b *budget) acquire(ctx context.Context, n int) bool {
	b.mu.Lock()
	if len(b.waiting) == 0 && b.free >= n {
		b.free -= n
		b.mu.Unlock()
		return true
	}
	if ctx.Err() != nil { // it does not wait, so nobody is to make way for it
		b.mu.Unlock()
		return false
	}
	c := &claim{n, make(chan struct{})}
	b.waiting = append(b.waiting, c)
	b.mu.Unlock()
	select {
	case <-c.granted:
		return true
	case <-ctx.Done():
		return !b.cancel(c)
	}
}

// wanted reports whether a claim waits.
func (b *budget) wanted() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return len(b.waiting) > 0
}

// cancel removes a claim. It returns false when the claim was granted
// meanwhile.
func (b *budget) cancel(c *claim) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	for i := range b.waiting {
		if b.waiting[i] == c {
			b.waiting = append(b.waiting[:i], b.waiting[i+1:]...)
			b.grantWaiting() // the claim may have been the first, and the next one may fit
			return true
		}
	}
	return false
}

func (b *budget) release(n int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.free += n
	b.grantWaiting()
}

// grantWaiting grants the first claims as far as they fit. b.mu is held.
func (b *budget) grantWaiting() {
	for len(b.waiting) > 0 && b.waiting[0].n <= b.free {
		b.free -= b.waiting[0].n
		close(b.waiting[0].granted)
		b.waiting = b.waiting[1:]
	}
}
