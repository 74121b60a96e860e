package admin

import (
	"errors"
	"fmt"
	stdnet "net"
	"net/http"
	"strings"
	"syscall"
	"time"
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
	h.hostName = hostOf(addr)
	if o.TLS != nil {
		l = tlsListener{l, o.TLS}
	}
	return h.serve(l)
}

func (h *handler) serve(l stdnet.Listener) *Server {
	p := &Server{handler: *h, listener: limitConnections(l, h.options.MaxConnections, h.limits), addr: l.Addr().String()}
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
		p.serving.Go(func() { _ = p.http.Serve(&listener{relayed, p.listener.places}) })
	}
	return p
}

// Handler returns the handler of the port, for tests.
func Handler(q Querier, o Options) http.Handler {
	h := newHandler(q, o)
	return h.mux()
}

func newHandler(q Querier, o Options) handler {
	return handler{node: q, options: o, process: processMetrics(), limits: newLimits()}
}

// route is a path of the port and its purpose.
type route struct {
	pattern string // for http.ServeMux
	about   string
	serve   http.HandlerFunc
}

func (h *handler) routes() []route {
	routes := []route{
		{"GET /healthz", "200, or 503 with level and reason if an operator is needed", func(w http.ResponseWriter, r *http.Request) { h.health(w, r, false) }},
		{"GET /livez", "200 unless the process hangs", h.live},
		{"GET /readyz", "200 if clients are served and the node has caught up, otherwise 503", func(w http.ResponseWriter, r *http.Request) { h.health(w, r, true) }},
		{"GET /stats", "?topic=T, ?group=G or ?section=broker|connections|delivery|journal|rejected: counters", h.stats},
		{"GET /v1/broker", "the broker's state", h.broker},
		{"GET /v1/leader", "the leader", h.leader},
		{"POST /v1/leader/transfer", "?to=NODE: hand the lead over to a follower", h.requireToken(h.leaderTransfer)},
		{"GET /v1/topics", "all topics", h.topics},
		{"GET /v1/topics/{name...}", "one topic", h.topic},
		{"POST /v1/topics/{name}/settings", "?KEY=VALUE&KEY=default: change settings of a topic", h.requireToken(h.topicSet)},
		{"GET /v1/tail", "?topic=T&back=N or &from=1,1, &max=N: a topic's records, without a consumer group", h.tail},
		{"GET /v1/message", "?topic=T&partition=P&sequence=S: a message's state in each group", h.message},
		{"POST /v1/topics/{name}/messages", "publish the message in the body", h.requireToken(h.publish)},
		{"GET /v1/groups", "?topic=T: all groups, or those of a topic", h.groups},
		{"GET /v1/groups/{name}", "one group, with an item per partition", h.group},
		{"POST /v1/groups/{name}/settings", "?KEY=VALUE&KEY=default: change settings of a group", h.requireToken(h.groupSet)},
		{"POST /v1/groups/{name}/reset", "?to=earliest|latest|SEQ|TIME: set the position of a group that has no members", h.requireToken(h.groupReset)},
		{"POST /v1/groups/{name}/reset/selected", "?to=TO&partition=0,1&dry_run=true: reset some partitions, or say where to", h.requireToken(h.groupReset)},
		{"DELETE /v1/groups/{name}", "delete a group that has no members", h.requireToken(h.groupDelete)},
		{"GET /v1/dlq", "?topic=T&state=live: dead letters", h.deadLetters},
		{"POST /v1/dlq/{name}/redrive", "publish each dead letter back to its topic, once", h.requireToken(h.redrive)},
		{"POST /v1/dlq/{name}/redrive/selected", "?group=G&partition=P&first=S&last=S&limit=N&to=TOPIC: redrive some", h.requireToken(h.redrive)},
		{"POST /v1/dlq/{name}/purge", "discard the dead letters", h.requireToken(h.purge)},
		{"POST /v1/dlq/{name}/purge/selected", "?group=G&partition=P&first=S&last=S&limit=N: purge some", h.requireToken(h.purge)},
		{"POST /v1/backups", "begin a backup: keep a checkpoint with all that is acknowledged", h.requireToken(h.backupBegin)},
		{"GET /v1/backups/{id}", "?path=P&offset=N&max=N: bytes of one of its files", h.requireToken(h.backupRead)},
		{"DELETE /v1/backups/{id}", "end the backup", h.requireToken(h.backupEnd)},
		{"GET /v1/explain", "?topic=T&partition=P&group=G: what blocks a partition", h.explain},
	}
	if !h.options.NoMetrics {
		routes = append(routes, route{"GET /metrics", "metrics for Prometheus", h.oneScrape(h.metrics)})
	}
	return routes
}

func (h *handler) mux() http.Handler {
	mux := http.NewServeMux()
	var index strings.Builder
	index.WriteString("The admin port of MortarMQ\n\n")
	for _, r := range h.routes() {
		mux.HandleFunc(r.pattern, h.guard(r))
		fmt.Fprintf(&index, "%-38s %s\n", strings.ReplaceAll(r.pattern, "...", ""), r.about)
	}
	mux.HandleFunc("GET /{$}", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		_, _ = w.Write([]byte(index.String())) // the reader has gone
	})
	return h.withLimits(h.checkHost(h.relayed(escapeSlash(answerUnknown(mux)))))
}
