package gateway

import (
	"cmp"
	"context"
	"crypto/tls"
	"log"
	"log/slog"
	stdnet "net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/gateway/internal/httpio"
	"github.com/mortarmq/mortarmq/gateway/internal/rest"
	"github.com/mortarmq/mortarmq/gateway/internal/service"
	"github.com/mortarmq/mortarmq/gateway/internal/sqs"
	"github.com/mortarmq/mortarmq/internal/rarelog"
	"github.com/mortarmq/mortarmq/node/access"
	"github.com/mortarmq/mortarmq/node/access/audit"
	"github.com/mortarmq/mortarmq/node/access/authn"
	"github.com/mortarmq/mortarmq/node/access/signing"
	"github.com/mortarmq/mortarmq/node/cluster/nodestatus"
)

const (
	// BytesMax is the default of Options.BytesMax.
	BytesMax = 256 << 20
	// BytesMin is the lowest value to use for Options.BytesMax. It still fits
	// the largest request body.
	BytesMin = 48 << 20

	defaultEventStreams  = 1024
	defaultStreamReaders = 10_000

	// headerBytesMax limits the headers of a request. It fits the headers that
	// oauth2-proxy sends for a user who is in 200 groups. It is lower than the
	// admin port's limit, because this port has far more connections.
	headerBytesMax = 64 << 10
	// idleTimeout is longer than the idle timeouts of common load balancers, so
	// that a load balancer does not send a request on a connection that the
	// port is closing.
	idleTimeout = 2 * time.Minute
	// drainTimeout is how long requests in flight may delay a shutdown.
	drainTimeout = 2 * time.Second
	// strangerBodyTimeout is how long the port waits for the rest of a request
	// body that it will not read, as after a failed authentication. If it
	// closed the connection before the body has arrived, the client might lose
	// the response.
	strangerBodyTimeout = 500 * time.Millisecond
)

// Options configure a Server. Network, Admin, MaxConnections and Log must be
// set.
type Options struct {
	// Network returns a network that connects to the leader's client port,
	// whichever address is dialed.
	Network func(wake func()) client.Network
	// Admin is a handler of the node's admin port.
	Admin http.Handler
	// Users, if set, returns the current users. It lets the port reject a
	// request whose user lacks the permission before it reads the body.
	Users func() *access.Users
	// Auth, if set, checks tokens against Users. Otherwise requests need none.
	Auth *authn.Authenticator
	// TLS, if set, returns the TLS configuration for each new connection.
	TLS func() *tls.Config
	// Host is the host name in the setting listen_http. The check against DNS
	// rebinding accepts it in a Host header.
	Host string
	// Origins lists the origins of the web pages that may use the port (CORS).
	// "*" allows all origins.
	Origins []string
	// MaxConnections limits both the open connections and the requests in
	// flight.
	MaxConnections int
	// MaxWaits limits the concurrent requests that wait for a job to end or
	// change. The default of 0 sets no separate limit.
	MaxWaits int
	// BytesMax limits the total memory of large request and response bodies.
	// The default is the constant BytesMax.
	BytesMax int64
	// Hold is how long a request waits for a leader. Default 15 s.
	Hold time.Duration
	// Timeout is how long the port allows for reading a request's headers, and
	// for transferring a small request or response body. Default 10 s.
	Timeout time.Duration
	Log     *slog.Logger
	// Audit, if set, receives the audit records. Otherwise they go to Log.
	Audit *audit.Log
	// SQSStoreUnenforced makes the SQS API store queue attributes that the
	// broker does not enforce, such as Policy, instead of rejecting them.
	SQSStoreUnenforced bool
	// MaxEventStreams limits the concurrent requests that follow a topic as
	// server-sent events. Default 1024.
	MaxEventStreams int
	// MaxStreamReaders limits the concurrent requests that read a job's stream.
	// Default 10 000.
	MaxStreamReaders int
	// ReaderConnections is how many readers of jobs' streams are exempt from
	// MaxConnections. Further readers may use three quarters of MaxConnections,
	// so that the rest remains for workers.
	ReaderConnections int
	// SigningKey returns this node's current key for the signed URLs of
	// streams. If it is nil, no signed URL is valid.
	SigningKey func(context.Context) (signing.Key, error)
	// NodeStatus reports the node's lineage (the id of its data's history), and
	// whether the node is detached: removed from its cluster or cut off from
	// it, so that callers must use another node. If NodeStatus is nil, the
	// lineage is unknown and the node is never detached.
	NodeStatus *nodestatus.Board
}

// Server is the HTTP port.
type Server struct {
	options  Options
	service  *service.Service
	limits   httpio.Limits
	own      rest.API
	sqs      sqs.API
	http     *http.Server
	listener *listener
	metrics  *metrics

	addresses signedAddresses

	requests   atomic.Int64 // requests in flight
	unverified atomic.Int64 // requests whose SQS signature is being verified
	entering   sync.RWMutex // read-locked around handlers.Add; close locks it to keep new requests out
	handlers   sync.WaitGroup
	closing    sync.Once
	serving    sync.WaitGroup

	wrongTokens, wrongSignatures, wrongAddresses rarelog.Warning
}

// api is one of the port's two APIs: MortarMQ's own REST API, or SQS.
type api interface {
	Name() string
	Token(*http.Request) string
	Serve(*httpio.Request)
	Refuse(*httpio.Request, *service.Failure)
}

// Serve starts serving HTTP on l in the background, until Drain or Close is
// called.
func Serve(l *stdnet.TCPListener, o Options) *Server { return serveOn(l, o) }

// serveOn is Serve for any listener, so that tests in virtual time can pass one
// without sockets.
func serveOn(l stdnet.Listener, o Options) *Server {
	o.NodeStatus = cmp.Or(o.NodeStatus, nodestatus.NewBoard())
	o.Audit = cmp.Or(o.Audit, audit.To(o.Log))
	s := &Server{options: o, service: service.New(service.Options{Network: o.Network, Admin: o.Admin, Timeout: o.Hold, MaxWaits: o.MaxWaits, Audit: o.Audit})}
	s.sqs.StoreUnenforced = o.SQSStoreUnenforced
	s.limits.BytesMax = cmp.Or(o.BytesMax, BytesMax)
	s.limits.Timeout = cmp.Or(o.Timeout, 10*time.Second)
	s.listener = newListener(l, o.MaxConnections, o.TLS == nil)
	s.listener.pool.Exempt = s.exemptReaders
	s.own.MaxEventStreams = int64(cmp.Or(o.MaxEventStreams, defaultEventStreams))
	s.own.MaxReaders = int64(min(cmp.Or(o.MaxStreamReaders, defaultStreamReaders), o.ReaderConnections+o.MaxConnections*3/4))
	s.addresses = signedAddresses{options: &s.options, readers: map[*signedReader]struct{}{}, counts: map[string]int{}}
	s.service.Go(s.addresses.revokeUntilDone)
	s.metrics = newMetrics(s)
	s.http = &http.Server{
		Handler: http.HandlerFunc(s.serve), ConnState: noteState, ConnContext: noteSocket, ErrorLog: log.New(&rareWriter{log: o.Log}, "", 0),
		ReadTimeout: s.limits.Timeout, IdleTimeout: idleTimeout, MaxHeaderBytes: headerBytesMax,
		// By default, net/http buffers up to 1 MiB of request bodies per HTTP/2
		// connection before a handler reads them.
		HTTP2: &http.HTTP2Config{MaxReceiveBufferPerConnection: 256 << 10, MaxReadFrameSize: 16 << 10, WriteByteTimeout: s.limits.Timeout},
	}

	var accepted stdnet.Listener = s.listener
	if o.TLS != nil {
		accepted = tls.NewListener(accepted, &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
			c := o.TLS().Clone()
			c.NextProtos = []string{"h2", "http/1.1"}
			return c, nil
		}})
	}
	s.serving.Go(func() { _ = s.http.Serve(accepted) }) // returns when the listener is closed
	return s
}

// exemptReaders returns how many of the open stream readers are exempt from
// MaxConnections.
func (s *Server) exemptReaders() int {
	return min(int(s.own.Readers.Load()), s.options.ReaderConnections)
}

// StreamReaders returns the number of requests that are reading a job's stream,
// and its limit.
func (s *Server) StreamReaders() (open, most int) {
	return int(s.own.Readers.Load()), int(s.own.MaxReaders)
}

// EventStreams returns the number of requests that are following a topic, and
// its limit.
func (s *Server) EventStreams() (open, most int) {
	return int(s.own.EventStreams.Load()), int(s.own.MaxEventStreams)
}

// Addr returns the address that the port listens on.
func (s *Server) Addr() string { return s.listener.Addr().String() }

// Drain stops accepting connections, ends long polls with an empty response,
// and gives other requests up to drainTimeout to finish. Call it while the node
// is still running.
func (s *Server) Drain() {
	ctx, cancel := context.WithTimeout(context.Background(), drainTimeout)
	defer cancel()
	s.service.Drain()
	// http.Server.Shutdown is not used, because it would wait for connections
	// that have not sent a request yet.
	s.http.SetKeepAlivesEnabled(false)
	s.listener.Close()
	for s.listener.anyBusy() && service.Sleep(ctx, 5*time.Millisecond) {
	}
}

// Close ends all requests and connections, and waits for them.
func (s *Server) Close() { s.closing.Do(s.close) }

func (s *Server) close() {
	s.http.Close() // it can only fail to close the listener, which does not matter here
	s.serving.Wait()
	s.http.Close() // a connection may have been accepted meanwhile
	s.service.Drain()
	// Requests do not keep this lock while they run. Waiting for a lock would
	// stop the virtual clock of testing/synctest, and a request may end only
	// when its timeout fires.
	s.entering.Lock() // never unlocked, so that no further request starts
	s.handlers.Wait()
	s.service.Close()
}

func (s *Server) serve(w http.ResponseWriter, in *http.Request) {
	if !s.entering.TryRLock() {
		panic(http.ErrAbortHandler) // the port is closed
	}
	s.handlers.Add(1)
	s.entering.RUnlock()
	defer s.handlers.Done()

	var a api = &s.own
	signed := isSigned(in)
	if !signed && sqs.Matches(in) {
		a = &s.sqs
	}
	r := &httpio.Request{Request: in, W: w, Limits: &s.limits}
	defer s.metrics.count(a, r)
	defer r.End()

	defer s.requests.Add(-1)
	if s.requests.Add(1) > int64(s.options.MaxConnections+s.exemptReaders()) {
		a.Refuse(r, service.Busy("%d requests are under way: raise http_max_connections", s.options.MaxConnections))
		return
	}
	if signed {
		s.serveSigned(r)
		return
	}
	id, ok := s.admit(r, a)
	if !ok {
		boundBody(r)
		return
	}
	r.Caller = service.Caller{Service: s.service, Token: id.Token, Identity: id, Addr: in.RemoteAddr}
	if id.Login != nil {
		r.Caller.User = id.Login.User
	}
	release, f := s.checkNodeStatus(r)
	if f != nil {
		r.SkipBody()
		a.Refuse(r, f)
		return
	}
	defer release()
	a.Serve(r)
}

// boundBody sets a short read deadline for a request body that no handler will
// read. net/http waits for that body, and the connection counts as busy
// meanwhile.
func boundBody(r *httpio.Request) {
	// This fails only if the connection is closed, which needs no deadline.
	_ = http.NewResponseController(r.W).SetReadDeadline(time.Now().Add(strangerBodyTimeout))
}

// rareWriter receives the error log of net/http. It logs every handler panic,
// but rate-limits other errors, because any client can cause them.
type rareWriter struct {
	log     *slog.Logger
	warning rarelog.Warning
}

func (w *rareWriter) Write(line []byte) (int, error) {
	if text := strings.TrimSpace(string(line)); strings.Contains(text, "panic serving") {
		w.log.Error("a request to the HTTP port failed", "error", text)
	} else {
		w.warning.Log(w.log, "a connection to the HTTP port failed", "error", text)
	}
	return len(line), nil
}
