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
	return handler{
		node: q, options: o, process: processMetrics(), limits: newLimits(),
		census: &censusTaker{node: q, turn: budget{free: 1}, latest: &census{}},
		past:   &history{topics: map[string]*topicHistory{}}, reasons: &reasons{},
		lastBackup: loadLastBackup(o.LastBackupFile),
	}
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
		{"GET /v1/whoami", "?topic=T: the caller, and what it may do", h.whoami},
		{"GET /v1/overview", "?search=TEXT&sort=ready&skip=N&max=N or ?topic=T: backlogs, rates, and why groups stand still", h.overview},
		{"GET /v1/history", "?topic=T&after=UNIX_MS: this node's numbers of the last hour", h.history},
		{"GET /v1/topics", "all topics", h.topics},
		{"GET /v1/topics/{name...}", "one topic", h.topic},
		{"PUT /v1/topics/{name}", "make a topic or queue as the body says, unless it exists", h.requireToken(h.topicCreate)},
		{"PATCH /v1/topics/{name}", "change settings, attributes and dead-letter topic as the body says", h.requireToken(h.topicChange)},
		{"POST /v1/topics/{name}/settings", "?KEY=VALUE&KEY=default: change settings of a topic", h.requireToken(h.topicSet)},
		{"GET /v1/tail", "?topic=T&back=N or &from=1,1, &max=N: a topic's records, without a consumer group", h.tail},
		{"GET /v1/search", "?topic=T&time=TIME&key=K&header=NAME=VALUE&text=TEXT&from=1,1: find messages", h.search},
		{"GET /v1/message", "?topic=T&partition=P&sequence=S: a message's state in each group", h.message},
		{"POST /v1/topics/{name}/messages", "publish the message in the body", h.requireToken(h.publish)},
		{"GET /v1/groups", "?topic=T: all groups, or those of a topic", h.groups},
		{"GET /v1/groups/{name}", "one group, with an item per partition", h.group},
		{"POST /v1/groups/{name}/settings", "?KEY=VALUE&KEY=default: change settings of a group", h.requireToken(h.groupSet)},
		{"POST /v1/groups/{name}/reset", "?to=earliest|latest|SEQ|TIME: set the position of a group that has no members", h.requireToken(h.groupReset)},
		{"POST /v1/groups/{name}/reset/selected", "?to=TO&partition=0,1&dry_run=true: reset some partitions, or say where to", h.requireToken(h.groupReset)},
		{"DELETE /v1/groups/{name}", "delete a group that has no members", h.requireToken(h.groupDelete)},
		{"POST /v1/groups/{name}/purge", "drop all that a group has not settled", h.requireToken(h.groupPurge)},
		{"GET /v1/queues", "?prefix=P&dead_letter_topic=T&after=NAME&max=N: queues, by name", h.queues},
		{"GET /v1/queues/{name}", "one queue: its counts, settings and attributes", h.queue},
		{"GET /v1/queues/{name}/group", "a queue's default group, as /v1/groups/{name}", ofQueue(h.group)},
		{"POST /v1/queues/{name}/group/settings", "as for a group", h.requireToken(ofQueue(h.groupSet))},
		{"POST /v1/queues/{name}/group/reset", "as for a group", h.requireToken(ofQueue(h.groupReset))},
		{"POST /v1/queues/{name}/group/reset/selected", "as for a group", h.requireToken(ofQueue(h.groupReset))},
		{"POST /v1/queues/{name}/group/purge", "as for a group", h.requireToken(ofQueue(h.groupPurge))},
		{"DELETE /v1/queues/{name}/group", "as for a group; the topic stays", h.requireToken(ofQueue(h.groupDelete))},
		{"GET /v1/queues/{name}/letters", "?state=live: the messages of a named dead-letter topic, as /v1/dlq", h.namedLetters},
		{"POST /v1/queues/{name}/redrive", "?to=TOPIC&limit=N: move the messages of a named dead-letter topic back", h.requireToken(h.queueRedrive)},
		{"GET /v1/dlq", "?topic=T&state=live: dead letters", h.deadLetters},
		{"GET /v1/dlq/search", "?topic=T&error=E&key=K&header=NAME=VALUE&text=TEXT&from=1,1: find dead letters", h.deadLetterSearch},
		{"GET /v1/dlq/errors", "?topic=T&from=1,1: count dead letters by their error", h.deadLetterErrors},
		{"POST /v1/dlq/{name}/redrive", "publish each dead letter back to its topic, once", h.requireToken(h.redrive)},
		{"POST /v1/dlq/{name}/redrive/selected", "?group=G&partition=P&first=S&last=S&limit=N&to=TOPIC: redrive some", h.requireToken(h.redrive)},
		{"POST /v1/dlq/{name}/purge", "discard the dead letters", h.requireToken(h.purge)},
		{"POST /v1/dlq/{name}/purge/selected", "?group=G&partition=P&first=S&last=S&limit=N: purge some", h.requireToken(h.purge)},
		{"POST /v1/backups", "begin a backup: keep a checkpoint with all that is acknowledged", h.requireToken(h.backupBegin)},
		{"GET /v1/backups/{id}", "?path=P&offset=N&max=N: bytes of one of its files", h.requireToken(h.backupRead)},
		{"DELETE /v1/backups/{id}", "end the backup", h.requireToken(h.backupEnd)},
		{"POST /v1/backups/completed", "note for the metrics that a backup is complete", h.requireToken(h.backupCompleted)},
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
		fmt.Fprintf(&index, "%-44s %s\n", strings.ReplaceAll(r.pattern, "...", ""), r.about)
	}
	mux.HandleFunc("GET /{$}", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		_, _ = w.Write([]byte(index.String())) // the reader has gone
	})
	return h.withLimits(h.checkHost(console.Handler(h.relayed(escapeSlash(answerUnknown(mux))))))
}
