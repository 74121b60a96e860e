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
	"github.com/mortarmq/mortarmq/internal/audit"
	"github.com/mortarmq/mortarmq/internal/authn"
	"github.com/mortarmq/mortarmq/internal/rarelog"
	"github.com/mortarmq/mortarmq/internal/signing"
	"github.com/mortarmq/mortarmq/internal/standing"
	"github.com/mortarmq/mortarmq/node/access"
)

const (
	// BytesMax is the default of Options.BytesMax.
	BytesMax = 256 << 20
	// BytesMin holds the largest body.
	BytesMin = 48 << 20

	defaultEventStreams  = 1024
	defaultStreamReaders = 10_000

	// headerBytesMax fits a person in 200 groups behind oauth2-proxy. It is
	// below the admin port's, because this port has far more connections.
	headerBytesMax = 64 << 10
	// idleTimeout is longer than those of common load balancers, so that they
	// do not send a request into a connection that is being closed.
	idleTimeout = 2 * time.Minute
	// drainTimeout is how long requests under way may delay a stop.
	drainTimeout = 2 * time.Second
	// strangerBodyTimeout is how long the body of a request that was not
	// admitted may still arrive. A close before its end may lose the answer.
	strangerBodyTimeout = 500 * time.Millisecond
)

// Options configure a Server. Network, Admin, MaxConnections and Log must be
// set.
type Options struct {
	// Network returns a network whose dials reach the client port of the
	// leader, whatever their address is.
	Network func(wake func()) client.Network
	// Admin is a handler of the node's admin port.
	Admin http.Handler
	// Accepts reports whether a token is right. Default nil: none is needed.
	Accepts func(token string) bool
	// Users, if set, returns the users in force. Then a request that lacks its
	// right is refused before its body is read.
	Users func() *access.Users
	// Auth, if set, checks the tokens of Users, and replaces Accepts.
	Auth *authn.Authenticator
	// TLS, if set, returns the TLS of a new connection.
	TLS func() *tls.Config
	// Host is the host in listen_http.
	Host string
	// Origins are those of the web pages that may use the port, or "*".
	Origins []string
	// MaxConnections bounds the connections, and the requests under way.
	MaxConnections int
	// MaxWaits bounds those of them that wait for jobs. Default 0: all may.
	MaxWaits int
	// BytesMax bounds the memory of large bodies and answers.
	BytesMax int64
	// Hold is how long a request waits for a leader. Default 15 s.
	Hold time.Duration
	// Timeout is the time for a header, and for a small body or answer. Default
	// 10 s.
	Timeout time.Duration
	Log     *slog.Logger
	// Audit, if set, gets the audit records in place of Log.
	Audit *audit.Log
	// SQSStoreUnenforced lets a queue have attributes that have no effect.
	SQSStoreUnenforced bool
	// MaxEventStreams bounds the requests that follow a topic. Default 1024.
	MaxEventStreams int
	// MaxStreamReaders bounds those that follow a job. Default 10 000.
	MaxStreamReaders int
	// ReaderConnections of these do not count for MaxConnections. Further
	// readers may take three quarters of that, and leave the rest to workers.
	ReaderConnections int
	// SigningKey returns the key of signed addresses as this node has it.
	// Default nil: no address is valid.
	SigningKey func(context.Context) (signing.Key, error)
	// Standing has the node's lineage, and says when callers must use another
	// node. Default nil: the lineage is unknown, and they never must.
	Standing *standing.Board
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

	requests   atomic.Int64 // under way
	unverified atomic.Int64 // those of them that are in verify
	entering   sync.RWMutex // a request holds it for reading while it joins handlers
	handlers   sync.WaitGroup
	closing    sync.Once
	serving    sync.WaitGroup

	wrongTokens, wrongSignatures, wrongAddresses rarelog.Warning
}

// api is one of the two codecs.
type api interface {
	Name() string
	Token(*http.Request) string
	Serve(*httpio.Request)
	Refuse(*httpio.Request, *service.Failure)
}

// Serve serves on l until Drain or Close.
func Serve(l *stdnet.TCPListener, o Options) *Server { return serveOn(l, o) }

// serveOn also takes a listener without sockets, for tests in virtual time.
func serveOn(l stdnet.Listener, o Options) *Server {
	o.Standing = cmp.Or(o.Standing, standing.NewBoard())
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
		// Its default buffers 1 MiB of bodies that nobody has asked for.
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
	s.serving.Go(func() { _ = s.http.Serve(accepted) }) // it ends with Close
	return s
}

// exemptReaders returns how many requests do not count for MaxConnections.
func (s *Server) exemptReaders() int {
	return min(int(s.own.Readers.Load()), s.options.ReaderConnections)
}

// StreamReaders returns how many requests follow a job, and how many may.
func (s *Server) StreamReaders() (open, most int) {
	return int(s.own.Readers.Load()), int(s.own.MaxReaders)
}

// EventStreams returns how many requests follow a topic, and how many may.
func (s *Server) EventStreams() (open, most int) {
	return int(s.own.EventStreams.Load()), int(s.own.MaxEventStreams)
}

// Addr returns the address that the port listens on.
func (s *Server) Addr() string { return s.listener.Addr().String() }

// Drain closes the port, ends long polls with an empty answer, and gives other
// requests a moment to finish. The node must still run.
func (s *Server) Drain() {
	ctx, cancel := context.WithTimeout(context.Background(), drainTimeout)
	defer cancel()
	s.service.Drain()
	// Shutdown would wait for connections that have not sent a request yet.
	s.http.SetKeepAlivesEnabled(false)
	s.listener.Close()
	for s.listener.anyBusy() && service.Sleep(ctx, 5*time.Millisecond) {
	}
}

// Close ends all requests and connections, and waits for them.
func (s *Server) Close() { s.closing.Do(s.close) }

func (s *Server) close() {
	s.http.Close() // its error is that of closing the listener, which is of no use
	s.serving.Wait()
	s.http.Close() // a connection may have been accepted meanwhile
	s.service.Drain()
	// A wait for a lock would stop the clock of testing/synctest, and a request
	// may need its timeout to end.
	s.entering.Lock() // for good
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
	release, f := s.checkStanding(r)
	if f != nil {
		r.SkipBody()
		a.Refuse(r, f)
		return
	}
	defer release()
	a.Serve(r)
}

// boundBody limits the time for a body that nobody reads. net/http waits for
// it, and the connection is busy meanwhile.
func boundBody(r *httpio.Request) {
	// If the connection is closed already, there is nothing to bound.
	_ = http.NewResponseController(r.W).SetReadDeadline(time.Now().Add(strangerBodyTimeout))
}

// rareWriter logs the complaints of net/http, which anyone can cause.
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
