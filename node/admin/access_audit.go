package admin

import (
	"net/http"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/internal/audit"
	"github.com/mortarmq/mortarmq/internal/caller"
	"github.com/mortarmq/mortarmq/internal/endpoint"
	"github.com/mortarmq/mortarmq/node/access"
	"github.com/mortarmq/mortarmq/wire"
)

const (
	// changeURIMax is how many bytes the URI of a change may have. So its line
	// in the log is short, and still has all that was done.
	changeURIMax = 4096
	// refusalsMax is how many bad or forbidden requests of a user are logged a
	// second.
	refusalsMax = 20
)

// audited records the requests of an endpoint in the audit log, with who sent
// them, from where, and the status of the response.
func (h *handler) audited(e *endpoint.Endpoint, next http.HandlerFunc) http.HandlerFunc {
	if e.Audit == endpoint.AuditNever {
		return next
	}
	return func(w http.ResponseWriter, r *http.Request) {
		var user *access.User
		record := audit.By(h.login(r), r.RemoteAddr)
		if login := h.login(r); login != nil {
			user = login.User
		}
		answer := &statusWriter{ResponseWriter: w, status: http.StatusOK}
		// Callers who lack a required token are left out, or anybody could fill
		// the log. They change nothing and see no payload.
		switch log := h.options.Audit; {
		case e.Audit == endpoint.AuditAlways && h.hasToken(r):
			h.auditChange(record, answer, r, next)
		case log.Covers(e.AuditOf(r.URL.Query()), user) && !h.isStranger(r) && caller.Of(r.Context()) == caller.External:
			defer h.auditRead(record, answer, r) // a response that is cut off ends in a panic
			next(answer, r)
		default:
			next(w, r)
		}
	}
}

func (h *handler) auditChange(record audit.Record, answer *statusWriter, r *http.Request, next http.HandlerFunc) {
	uri := r.RequestURI
	if len(uri) > changeURIMax {
		uri = uri[:changeURIMax] + "..."
		badRequest("the URI of a change may have %d bytes", changeURIMax).reply(answer)
	} else {
		next(answer, r)
	}
	// The HTTP port repeats such a request many times, and logs it when it
	// gives up.
	if answer.deferred && caller.Of(r.Context()) == caller.HTTPPort {
		return
	}
	record.Action = r.Method + " " + uri + answer.body
	record.Signal = answer.signal
	if h.setResult(&record, answer.status) {
		h.options.Audit.Write(record)
	}
}

func (h *handler) auditRead(record audit.Record, answer *statusWriter, r *http.Request) {
	record.Action = r.Method + " " + r.RequestURI
	if h.setResult(&record, answer.status) {
		h.options.Audit.WriteRead(record)
	}
}

// setResult completes a record. It returns false for a refusal beyond the rate
// of its user.
func (h *handler) setResult(record *audit.Record, status int) (ok bool) {
	record.Result = http.StatusText(status)
	if status != http.StatusBadRequest && status != http.StatusForbidden {
		return true
	}
	record.Skipped, ok = h.limits.refusals.admit(record.User, time.Now())
	return ok
}

// auditBody adds to the line of a change what its body asks for.
func auditBody(w http.ResponseWriter, text string) {
	if s, ok := w.(*statusWriter); ok {
		s.body = text
	}
}

// auditSignal adds the name of a signal, which need not be valid, to the line
// of a change.
func auditSignal(w http.ResponseWriter, name string) {
	if s, ok := w.(*statusWriter); ok {
		s.signal = name[:min(len(name), wire.MaxStepName)]
	}
}

// refusalRates bound the lines for requests that have changed nothing. Each
// user has a rate of its own, so that none can hide what another has tried.
type refusalRates struct {
	mu     sync.Mutex
	byUser map[string]refusalRate // at most the users that the port has ever had
}

type refusalRate struct {
	began   time.Time // the present second
	logged  int       // in it
	skipped int       // since the last line
}

// admit reports whether a refusal is logged, and how many before it were not.
func (rs *refusalRates) admit(user string, now time.Time) (skipped int, ok bool) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	r := rs.byUser[user]
	if now.Sub(r.began) >= time.Second {
		r.began, r.logged = now, 0
	}
	if ok = r.logged < refusalsMax; ok {
		skipped, r.skipped, r.logged = r.skipped, 0, r.logged+1
	} else {
		r.skipped++
	}
	if rs.byUser == nil {
		rs.byUser = map[string]refusalRate{}
	}
	rs.byUser[user] = r
	return skipped, ok
}

// statusWriter keeps the status of an answer.
type statusWriter struct {
	http.ResponseWriter
	status   int
	body     string // what the request's body asks for
	signal   string // the name of the signal that it sends
	deferred bool   // the answer is a failure for which isDeferral holds
}

func (s *statusWriter) Unwrap() http.ResponseWriter { return s.ResponseWriter }

func (s *statusWriter) WriteHeader(status int) {
	s.status = status
	s.ResponseWriter.WriteHeader(status)
}
