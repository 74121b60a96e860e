package service

import (
	"errors"
	"slices"
	"sync"
	"testing"
	"time"
)

// Goal: the cache stays within its bound by closing what was unused longest. It
// closes nothing that is in use, and keeps no failure.
func TestCache(t *testing.T) {
	var tasks sync.WaitGroup
	var opened []string
	closed := make(chan string, 10)
	c := cache[string]{max: 3, timeout: time.Minute, tasks: &tasks, entries: map[key]*entry[string]{}, close: func(v string) { closed <- v }}
	c.open = func(k key) (string, error) {
		if opened = append(opened, k.name); k.name == "bad" {
			return "", errors.New("refused")
		}
		return k.name, nil
	}
	expectClosed := func(want ...string) {
		t.Helper()
		tasks.Wait()
		var got []string
		for len(closed) > 0 {
			got = append(got, <-closed)
		}
		if slices.Sort(got); !slices.Equal(got, want) {
			t.Errorf("closed %v, not %v", got, want)
		}
	}

	held, _ := c.acquire(t.Context(), key{name: "held"})
	for _, name := range []string{"bad", "bad", "a", "b", "a", "c"} {
		e, err := c.acquire(t.Context(), key{name: name})
		tasks.Wait()
		if err == nil {
			c.release(e)
		}
	}
	if !slices.Equal(opened, []string{"held", "bad", "bad", "a", "b", "c"}) {
		t.Errorf("opened %v", opened)
	}
	expectClosed("b")
	c.expire(time.Now())
	expectClosed("a", "c")
	c.drop(held)
	expectClosed()
	c.release(held)
	expectClosed("held")
}
