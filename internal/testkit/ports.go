package testkit

import (
	"fmt"
	"math/rand/v2"
	stdnet "net"
	"net/netip"
	"slices"
	"testing"
)

// These ports lie below those that systems hand out for port 0.
const firstPort, ports = 10_000, 20_000

// FreeAddr returns an address on loopback that no other test is given until
// this one ends, in any process. It is for a server whose address must be known
// before it starts, or stay free while it is down. The same holds for the ports
// that are higher by each of offsets.
func FreeAddr(t testing.TB, offsets ...int) string {
	t.Helper()
	for range 1000 {
		port := firstPort + rand.N(ports)
		isTaken := func(offset int) bool { return !reserve(t, port+offset) }
		if !isTaken(0) && !slices.ContainsFunc(offsets, isTaken) {
			return loopback(port)
		}
	}
	t.Fatal("no port is free")
	return ""
}

// ReserveAddr is FreeAddr for an address that it has returned in an earlier
// run. It reports whether the address was free.
func ReserveAddr(t testing.TB, addr string) bool {
	return reserve(t, int(netip.MustParseAddrPort(addr).Port()))
}

func loopback(port int) string { return fmt.Sprint("127.0.0.1:", port) }

// reserve reports whether a TCP port is free. The UDP port of its number is the
// lock, which other processes see and which ends with this one.
func reserve(t testing.TB, port int) bool {
	lock, err := stdnet.ListenPacket("udp", loopback(port))
	if err != nil {
		return false
	}
	t.Cleanup(func() { lock.Close() })
	l, err := stdnet.Listen("tcp", loopback(port))
	return err == nil && l.Close() == nil
}
