package service

import (
	"cmp"
	"context"
	"sync"
	"time"
)

// cache shares values that are costly to make among requests.
//
// Invariants:
//
//  1. A value is closed once: when it has left the map and has no user.
//  2. The map has more than max entries only while so many are in use.
//  3. A value that could not be made is not kept.
type cache[V any] struct {
	max     int
	timeout time.Duration // how long acquire may wait
	open    func(key) (V, error)
	close   func(V) // may be nil, and may block
	tasks   *sync.WaitGroup

	mu      sync.Mutex
	entries map[key]*entry[V]
}

// key names a value. Values are never shared among tokens, because the broker
// checks the rights.
type key struct{ token, name string }

type entry[V any] struct {
	key   key
	ready chan struct{} // closed when value and err are set
	value V
	err   error

	users    int
	lastUsed time.Time
}

// acquire returns the entry of k, which the caller must release.
func (c *cache[V]) acquire(ctx context.Context, k key) (*entry[V], error) {
	return c.acquireWith(ctx, k, c.open)
}

// acquireWith is acquire for a value that cannot be made from its key alone.
func (c *cache[V]) acquireWith(ctx context.Context, k key, open func(key) (V, error)) (*entry[V], error) {
	e, began := c.join(k, open)
	select {
	case <-e.ready:
		if e.err == nil {
			return e, nil
		}
	default:
	}

	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	var reason error // says more than a timeout does
	for mayBeStale := !began; ; mayBeStale = false {
		if !wait(ctx, e.ready) {
			c.release(e)
			return nil, cmp.Or(reason, context.Cause(ctx))
		}
		if e.err == nil {
			return e, nil
		}
		c.release(e)
		// The failure of an attempt that began before this request may be out
		// of date: the topic may have been made since.
		if !mayBeStale {
			return nil, e.err
		}
		if isTransient(e.err) {
			reason = e.err
		}
		e, _ = c.join(k, open)
	}
}

func wait(ctx context.Context, done <-chan struct{}) bool {
	select {
	case <-done:
		return true
	case <-ctx.Done():
		return false
	}
}

// join adds a user to the entry of k. It reports whether it has made the entry.
func (c *cache[V]) join(k key, open func(key) (V, error)) (e *entry[V], began bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e = c.entries[k]; e != nil {
		e.users++
		return e, false
	}
	if len(c.entries) >= c.max {
		c.evictOldest()
	}

	// The value is made in a goroutine of its own, which is the second user. So
	// a request that gives up does not fail those that wait with it.
	e = &entry[V]{key: k, ready: make(chan struct{}), users: 2}
	c.entries[k] = e
	c.tasks.Go(func() {
		if e.value, e.err = open(k); e.err != nil {
			c.drop(e)
		}
		close(e.ready)
		c.release(e)
	})
	return e, true
}

func (c *cache[V]) evictOldest() {
	var oldest *entry[V]
	for _, e := range c.entries {
		if e.users == 0 && (oldest == nil || e.lastUsed.Before(oldest.lastUsed)) {
			oldest = e
		}
	}
	if oldest != nil {
		c.remove(oldest)
	}
}

func (c *cache[V]) release(e *entry[V]) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e.users--; e.users > 0 {
		return
	}
	e.lastUsed = time.Now()
	if c.entries[e.key] != e {
		c.closeValue(e)
	}
}

// drop keeps later requests from getting e.
func (c *cache[V]) drop(e *entry[V]) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.entries[e.key] == e {
		c.remove(e)
	}
}

// dropIf drops the entries that match.
func (c *cache[V]) dropIf(match func(*entry[V]) bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, e := range c.entries {
		if match(e) {
			c.remove(e)
		}
	}
}

// expire drops the entries that nobody has used since a time.
func (c *cache[V]) expire(since time.Time) {
	c.dropIf(func(e *entry[V]) bool { return e.users == 0 && !e.lastUsed.After(since) })
}

func (c *cache[V]) remove(e *entry[V]) {
	delete(c.entries, e.key)
	if e.users == 0 {
		c.closeValue(e)
	}
}

func (c *cache[V]) closeValue(e *entry[V]) {
	if e.err == nil && c.close != nil {
		c.tasks.Go(func() { c.close(e.value) })
	}
}
