package tcp

import (
	"testing"

	"github.com/mortarmq/mortarmq/internal/testtime"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/net/nettest"
)

// Goal: TCP keeps the contract of package net.
func TestConformance(t *testing.T) {
	nettest.Run(t, func(t *testing.T) nettest.Harness {
		n, addr, woken := opened(t, Options{})
		return nettest.Harness{Server: n, Client: n, Addr: addr, Nowhere: nowhere(t), Step: func() { <-woken }}
	})
}

// Goal: it does so with a budget that is smaller than any read.
func TestConformanceSmallBudget(t *testing.T) {
	testtime.Waits(t)
	nettest.Run(t, func(t *testing.T) nettest.Harness {
		n, addr, woken := opened(t, Options{BudgetBytes: 1})
		return nettest.Harness{Server: n, Client: n, Addr: addr, Nowhere: nowhere(t), Step: func() { <-woken }}
	})
}

// Goal: it does so if Arrived always returns false and another goroutine reads
// on.
func TestConformanceHandedOver(t *testing.T) {
	testtime.Waits(t)
	nettest.Run(t, func(t *testing.T) nettest.Harness {
		woken, wake := waker()
		n := New(Options{Wake: wake, Arrived: func(rest func()) bool {
			wake()
			go rest()
			return false
		}})
		t.Cleanup(func() { n.Close() })
		addr, err := n.Listen("127.0.0.1:0", net.PlaneClient)
		if err != nil {
			t.Fatal(err)
		}
		return nettest.Harness{Server: n, Client: n, Addr: addr, Nowhere: nowhere(t), Step: func() { <-woken }}
	})
}
