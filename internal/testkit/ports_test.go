package testkit

import (
	stdnet "net"
	"net/netip"
	"testing"
)

// Goal: a server can listen on a free address, and nobody else gets its ports.
func TestFreeAddr(t *testing.T) {
	addr := FreeAddr(t, 100)
	port := int(netip.MustParseAddrPort(addr).Port())
	if reserve(t, port) || reserve(t, port+100) {
		t.Errorf("a port of %s is given twice", addr)
	}
	l, err := stdnet.Listen("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	l.Close()
}
