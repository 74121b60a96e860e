package pipe

import (
	"testing"

	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/net/nettest"
)

// Goal: pipes keep the contract of package net, and wake for every event.
func TestConformance(t *testing.T) {
	nettest.Run(t, func(t *testing.T) nettest.Harness {
		woken, last := false, net.FirstAccepted
		wake := func() { woken = true }
		server := NewServer(wake, func() net.ConnID { last++; return last })
		return nettest.Harness{Server: server, Client: server.NewClient(wake), Addr: Addr, Nowhere: "nowhere:1", Step: func() {
			if !woken {
				t.Fatal("an event is due, and none will come")
			}
			woken = false
		}}
	})
}
