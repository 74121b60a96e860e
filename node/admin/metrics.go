package admin

import (
	"maps"
	stdnet "net"
	"net/http"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/mortarmq/mortarmq/node/admin/internal/metrics"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/wire"
)

// metrics asks the node once, so a scrape is as of one moment.
func (h *handler) metrics(w http.ResponseWriter, r *http.Request) {
	a, ok := h.queryOrReply(w, r, inspect.Query{Kind: inspect.QueryStats})
	if !ok {
		return
	}
	scrape := metrics.Scrape{Stats: a.Stats, Relay: h.options.Relay, LastBackup: h.lastBackup.unix.Load(), BackupEvery: h.lastBackup.everySeconds.Load()}
	if h.options.Expiries != nil {
		scrape.Expiries = h.options.Expiries()
	}
	if h.options.Users != nil {
		scrape.TokenExpiries, scrape.IssuersUp = h.options.Users().FirstExpiries(), h.options.Auth.IssuersUp()
	}
	if h.options.ReloadFailures != nil {
		scrape.ReloadFailures = h.options.ReloadFailures()
	}
	scrape.AuditDiverted = h.options.Audit.Diverted()
	others := []prometheus.Gatherer{h.process}
	if h.options.HTTPMetrics != nil {
		others = append(others, h.options.HTTPMetrics)
	}
	scrape.Serve(w, r, others...)
}

// oneScrape makes one body at a time, and sends it outside of that time: a slow
// reader holds a reservation for the body, and does not delay the next scrape.
func (h *handler) oneScrape(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		whole := &bufferedAnswer{header: http.Header{}, status: http.StatusOK}
		if f := h.makeScrape(whole, r, next); f != nil {
			f.reply(w)
			return
		}
		maps.Copy(w.Header(), whole.header)
		w.WriteHeader(whole.status)
		_, _ = whole.pieces.WriteTo(w) // the reader has gone
	}
}

// makeScrape makes a body and reserves its memory. The next scrape waits until
// the reservation is granted, or bodies without one would pile up.
func (h *handler) makeScrape(whole *bufferedAnswer, r *http.Request, next http.HandlerFunc) *failure {
	if !h.limits.acquire(r.Context(), &h.limits.scraping, 1, h.limits.wait) {
		return newFailure(wire.CodeBackpressure, textScraping)
	}
	defer h.limits.scraping.release(1)
	next(whole, r)
	res, ok := r.Context().Value(reservationKey{}).(*reservation)
	if ok && !res.reserve(r.Context(), &h.limits.scrapes, min(len(whole.pieces)*writePiece, answersBytesMax), h.limits.wait) {
		return newFailure(wire.CodeBackpressure, textNoBudget)
	}
	return nil
}

// bufferedAnswer keeps an answer until it is complete, so that the time of
// making it does not depend on the reader.
type bufferedAnswer struct {
	header http.Header
	status int
	pieces stdnet.Buffers // one buffer that doubles would take three times as much
}

func (b *bufferedAnswer) Header() http.Header { return b.header }

func (b *bufferedAnswer) WriteHeader(status int) { b.status = status }

func (b *bufferedAnswer) Write(p []byte) (int, error) {
	for rest := p; len(rest) > 0; {
		if n := len(b.pieces); n == 0 || len(b.pieces[n-1]) == writePiece {
			b.pieces = append(b.pieces, make([]byte, 0, writePiece))
		}
		last := &b.pieces[len(b.pieces)-1]
		n := min(len(rest), writePiece-len(*last))
		*last, rest = append(*last, rest[:n]...), rest[n:]
	}
	return len(p), nil
}
