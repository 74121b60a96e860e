package lru

import (
	"testing"
	"testing/synctest"
	"time"
)

// Goal: entries leave by size, oldest first, and by age without a further call.
func TestBounds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := New[string, string](10, time.Minute)
		want := func(values string) {
			t.Helper()
			if got := c.Get("a") + c.Get("b") + c.Get("c"); got != values {
				t.Errorf("got %q, want %q", got, values)
			}
		}
		c.Put("a", "A", 4)
		c.Put("b", "B", 4)
		c.Put("c", "C", 11)
		want("AB")
		c.Put("c", "C", 4)
		want("BC")
		if c.Grow("b", "B", 7) || c.Grow("b", "stale", 1) || !c.Grow("b", "B", 3) {
			t.Error("only the last Grow should succeed")
		}
		want("B")
		time.Sleep(40 * time.Second)
		c.Put("a", "A", 1)
		time.Sleep(40 * time.Second)
		want("A")
	})
}
