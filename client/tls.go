package client

import (
	"crypto/tls"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/net/tcp"
)

// handshakes keeps why TLS failed last. The core only sees a connection that
// breaks.
type handshakes struct {
	last atomic.Pointer[failedHandshake]
}

type failedHandshake struct {
	addr string
	err  error
}

// layer returns the layer for Options.TLS or Options.TLSFunc.
func (h *handshakes) layer(o Options) tcp.Layer {
	config := o.TLSFunc
	if config == nil {
		if o.TLS == nil {
			return nil
		}
		config = func() *tls.Config { return o.TLS }
	}
	return tcp.TLS{
		Config: config,
		Failed: func(addr string, err error) { h.last.Store(&failedHandshake{addr, err}) },
	}.Layer
}

// explain returns the cause of err, the loss of a connection, if that was TLS.
// Otherwise it returns err.
func (h *handshakes) explain(addr string, err error) error {
	f := h.last.Swap(nil)
	if err == nil || f == nil || f.addr != addr {
		return err
	}
	if _, ok := errors.AsType[tls.RecordHeaderError](f.err); ok {
		return fmt.Errorf("mortarmq: the broker does not speak TLS: %w", f.err)
	}
	return fmt.Errorf("mortarmq: %w", f.err)
}
