//go:build linux || darwin

package main

import (
	stdnet "net"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// proxy is a fixed address for a port of a broker, which gets another one with
// each start. It can be cut, and can show the bytes to a test.
type proxy struct {
	listener stdnet.Listener
	target   atomic.Pointer[string]
	cut      atomic.Bool // bytes wait, as if all packets were lost
	// observe, if set, returns what sees the bytes of a new connection before
	// they are passed on. At the connection's end it gets an empty slice.
	observe func() (toBroker, toClient func([]byte))
}

func newProxy(t *testing.T, observe func() (toBroker, toClient func([]byte))) *proxy {
	l, err := stdnet.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	p := &proxy{listener: l, observe: observe}
	t.Cleanup(func() {
		l.Close()
		p.cut.Store(false)
	})
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			go p.serve(conn)
		}
	}()
	return p
}

func (p *proxy) addr() string { return p.listener.Addr().String() }

func (p *proxy) serve(in stdnet.Conn) {
	defer in.Close()
	target := p.target.Load()
	if target == nil {
		return
	}
	out, err := stdnet.Dial("tcp", *target)
	if err != nil {
		return
	}
	defer out.Close()
	toBroker, toClient := func([]byte) {}, func([]byte) {}
	if p.observe != nil {
		toBroker, toClient = p.observe()
	}
	var wg sync.WaitGroup
	wg.Go(func() { p.pass(out, in, toBroker) })
	p.pass(in, out, toClient)
	wg.Wait()
}

// pass copies one direction, and then its end.
func (p *proxy) pass(to, from stdnet.Conn, see func([]byte)) {
	defer to.(*stdnet.TCPConn).CloseWrite()
	buf := make([]byte, 64<<10)
	for {
		n, err := from.Read(buf)
		for p.cut.Load() {
			time.Sleep(10 * time.Millisecond)
		}
		see(buf[:n])
		if err != nil {
			return
		}
		if _, err := to.Write(buf[:n]); err != nil {
			return
		}
	}
}
