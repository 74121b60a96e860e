//go:build linux || darwin

package server

import (
	"testing"

	"github.com/mortarmq/mortarmq/node"
	"github.com/mortarmq/mortarmq/node/config"
)

// Goal: under a memory limit the budgets together leave room for copies and
// garbage, and a node starts with them. Ample memory changes nothing.
func TestBudgetsFitMemory(t *testing.T) {
	c, err := config.Load(nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, memory := range []int64{0, 1 << 20, 256 << 20, 1 << 30, 2 << 30, 1 << 40} {
		o := driverOptions(c, &Options{Limits: Limits{MemoryBytes: memory}}).Node
		s := &o.Session
		sum := o.Store.TailBytesMax + o.Store.ReadCacheBytes + o.HeldBytesMax +
			int64(s.StrangerBytes+2*s.InputBytes+s.OutputBytes+s.AnswerBytes+o.PendingBytesMax)
		if limited := memory > 0 && memory < 2<<30; limited != (sum > 0) || sum > max(memory, memoryMin)*6/10 {
			t.Errorf("%d bytes of memory: budgets of %d", memory, sum)
		}
		if _, err := node.New(o); err != nil {
			t.Error(err)
		}
	}
}
