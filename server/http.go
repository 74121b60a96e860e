//go:build linux || darwin || windows

package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	stdnet "net"

	"github.com/mortarmq/mortarmq/gateway"
	"github.com/mortarmq/mortarmq/net/neterrno"
	"github.com/mortarmq/mortarmq/node/access/signing"
	"github.com/mortarmq/mortarmq/node/admin"
	"github.com/mortarmq/mortarmq/node/config"
	"github.com/mortarmq/mortarmq/node/machine/limits"
	"github.com/mortarmq/mortarmq/node/query/inspect"
	"github.com/mortarmq/mortarmq/node/query/querier"
)

// bindHTTP opens the listener of the HTTP port. It returns nil if the port is
// turned off. A busy address is an error even if it is the default, because the
// libraries would send their jobs and tokens to the program that has it.
func bindHTTP(c *config.Config) (*stdnet.TCPListener, error) {
	if c.HTTP.Listen == "" {
		return nil, nil
	}
	l, err := neterrno.Listen(context.Background(), c.HTTP.Listen)
	switch {
	case err == nil:
		return l.(*stdnet.TCPListener), nil
	case errors.Is(err, neterrno.AddressInUse):
		return nil, fmt.Errorf("listen_http: address in use: another program listens on %s: stop it, or set listen_http to another address or to off", c.HTTP.Listen)
	}
	return nil, fmt.Errorf("listen_http: cannot listen on %s: %w", c.HTTP.Listen, err)
}

// serveHTTP starts the HTTP port. It gets an admin handler of its own, so that
// it cannot use up the operators' limits.
func (s *Server) serveHTTP(l *stdnet.TCPListener, c *config.Config, o *Options, ao admin.Options) *gateway.Server {
	if rl := s.Relay(); rl != nil && c.ClientTLS != nil && c.PeerTLS == nil {
		o.Log.Warn("the HTTP port serves only while this node leads: " + rl.Hindrance().Error())
	}
	host, _, _ := stdnet.SplitHostPort(c.HTTP.Listen)
	readers := c.HTTP.MaxStreamReaders
	if ao.MaxWaits > 0 { // memory is limited, and a stream reader needs as much as a request that waits for a job
		readers = min(readers, ao.MaxWaits/2)
	}
	readerConnections := readers
	if o.Limits.HTTP != 0 {
		readerConnections = o.Limits.HTTPReaders
	}
	return gateway.Serve(l, gateway.Options{
		Network: s.newLeaderNetwork, Admin: admin.Handler(s.Driver, ao), Users: c.Users, Auth: s.auth, TLS: c.ClientTLS,
		Host: host, Origins: c.HTTP.Origins, MaxConnections: cmp.Or(o.Limits.HTTP, c.HTTP.MaxConnections),
		BytesMax: max(gateway.BytesMax*budgetPercent(o.Limits.MemoryBytes)/100, gateway.BytesMin), Log: o.Log, Audit: s.audit,
		Hold: o.HTTPHold, Timeout: o.HTTPTimeout, SQSStoreUnenforced: c.HTTP.SQSStoreUnenforced, MaxWaits: ao.MaxWaits,
		MaxEventStreams: c.HTTP.MaxEventStreams, MaxStreamReaders: readers, ReaderConnections: readerConnections, SigningKey: s.signingKey,
		NodeStatus: s.NodeStatus(),
	})
}

// httpLimits appends the current usage of the HTTP port's limits to the slice
// to.
func (s *Server) httpLimits(to []limits.Use) []limits.Use {
	if s.gateway == nil {
		return to
	}
	readers, readersMax := s.gateway.StreamReaders()
	events, eventsMax := s.gateway.EventStreams()
	return append(to,
		limits.Of("http_max_stream_readers", readers, readersMax, "this node refuses further readers of streams"),
		limits.Of("http_max_event_streams", events, eventsMax, "this node refuses further requests that follow a topic"),
	)
}

// signingKey returns the key for signed URLs, from the state that this node has
// applied.
func (s *Server) signingKey(ctx context.Context) (signing.Key, error) {
	select {
	case <-s.Driver.Ready():
	default:
		return signing.Key{}, errors.New("the broker is starting")
	}
	return querier.Ask(ctx, s.Driver, inspect.NewestKey{})
}

// HTTPAddr returns the address of the HTTP port, or "" if there is none.
func (s *Server) HTTPAddr() string {
	if s.gateway == nil {
		return ""
	}
	return s.gateway.Addr()
}

// Stop asks the broker to drain and exit. A second call ends Run immediately.
func (s *Server) Stop() {
	if s.gateway == nil || s.stopping.Swap(true) {
		s.Driver.Stop()
		if s.gateway != nil {
			s.Driver.Stop() // the first call of Stop may still be draining HTTP, and not have stopped the driver yet
		}
		return
	}
	// Drain the HTTP port first, because its requests need the node until they
	// have ended.
	go func() {
		s.gateway.Drain()
		s.Driver.Stop()
	}()
}
