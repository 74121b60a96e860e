package quic

import (
	stdnet "net"
	"sync/atomic"
	"testing"
)

// Goal: a server that is written with the earlier names works as it did.
func TestEarlierNames(t *testing.T) {
	server, client := certificates()
	var doubted atomic.Bool
	l, err := Listen("127.0.0.1:0", server, ListenOptions{
		Admit: func(stdnet.Addr) Place { return slotFunc(func(error) {}) },
		Doubt: func(stdnet.Addr) bool { doubted.Store(true); return true },
	})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	c, err := Dial(t.Context(), l.Addr().String(), client, Options{})
	if err != nil || !doubted.Load() {
		t.Fatal(err, doubted.Load())
	}
	defer c.Close()
	if i, err := l.Accept(t.Context()); err != nil || i.Place() == nil {
		t.Fatal(err)
	}
}
