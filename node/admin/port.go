package admin

import (
	"context"
	"errors"
	"fmt"
	stdnet "net"
	"net/http"
	"strings"
	"syscall"
	"time"

	"github.com/mortarmq/mortarmq/internal/console"
	"github.com/mortarmq/mortarmq/node/admin/internal/metrics"
)

// Bind listens on addr, HOST:PORT. Connections wait until Serve is called.
func Bind(addr string) (stdnet.Listener, error) {
	l, err := stdnet.Listen("tcp", addr)
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		return nil, fmt.Errorf("listen_admin: address in use: another program listens on %s: stop it, or choose another address", addr)
	case err != nil:
		return nil, fmt.Errorf("listen_admin: cannot listen on %s: %w", addr, err)
	}
	return l, nil
}

// Serve serves on l, which Bind returned for addr, until Close.
func Serve(l stdnet.Listener, addr string, q Querier, o Options) *Server {
	h := newHandler(q, o)
	h.listenAddr = addr
	if o.TLS != nil {
		l = tlsListener{l, o.TLS}
	}
	p := h.serve(l)
	ctx, stop := context.WithCancel(context.Background())
	p.stopRecording = stop
	// It may wait for the node, as a request does. So Wait waits for it.
	p.conns.Go(func() { p.record(ctx) })
	return p
}

func (h *handler) serve(l stdnet.Listener) *Server {
	p := &Server{handler: *h, listener: limitConnections(l, h.options.MaxConnections, h.limits), addr: l.Addr().String(), stopRecording: func() {}}
	p.http = &http.Server{
		Handler: whileWorking(p.mux()), ReadHeaderTimeout: 5 * time.Second, ReadTimeout: 10 * time.Second,
		MaxHeaderBytes: headerBytesMax, ConnContext: keepConn, ConnState: p.countConn,
	}
	// Or clients that ask again and again would keep their places for ever.
	p.http.SetKeepAlivesEnabled(false)
	p.serving.Go(func() { _ = p.http.Serve(p.listener) }) // it ends with Close
	if rl := h.options.Relay; rl != nil {
		relayed := newRelayPort(l.Addr())
		rl.SetAdmin(p.addr, relayed.adopt)
		p.serving.Go(func() { _ = p.http.Serve(&listener{relayed, p.listener.pool}) })
	}
	return p
}

// Handler returns the handler of the port, for tests.
func Handler(q Querier, o Options) http.Handler {
	h := newHandler(q, o)
	return h.mux()
}

func newHandler(q Querier, o Options) handler {
	return handler{
		node: q, options: o, process: metrics.Process(), limits: newLimits(),
		snapshots: &snapshotCache{node: q, lock: budget{free: 1}, latest: &snapshot{}},
		past:      &history{topics: map[string]*topicHistory{}}, reasons: &reasons{},
		lastBackup: loadLastBackup(o.LastBackupFile),
	}
}

func (h *handler) mux() http.Handler {
	mux := http.NewServeMux()
	var index strings.Builder
	index.WriteString("The admin port of MortarMQ\n\n")
	for _, r := range h.routes() {
		mux.HandleFunc(r.Admin.Pattern(), h.guard(r))
		fmt.Fprintf(&index, "%-44s %s\n", strings.ReplaceAll(r.Admin.Pattern(), "...", ""), r.About)
	}
	mux.HandleFunc("GET /{$}", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		_, _ = w.Write([]byte(index.String())) // the reader has gone
	})
	return h.withLimits(h.checkHost(console.Handler(h.relayed(escapeSlash(answerUnknown(mux))))))
}
