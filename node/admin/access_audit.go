package admin

import (
	"net/http"
	"strings"
	"sync"
	"time"
)

const (
	// changeURIMax is how many bytes the URI of a change may have. So its line
	// in the log is short, and still has all that was done.
	changeURIMax = 4096
	// refusalsMax is how many bad or forbidden requests of a user are logged a
	// second.
	refusalsMax = 20
)

// audited logs each request that is no read, with who sent it, from where, and
// the status of the answer. Requests without a valid token are left out, or
// unauthenticated callers could fill the log.
func (h *handler) audited(user string, next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet || r.Method == http.MethodHead || !h.hasToken(r) {
			next(w, r)
			return
		}
		answer, uri := &statusWriter{ResponseWriter: w, status: http.StatusOK}, r.RequestURI
		if len(uri) > changeURIMax {
			uri = uri[:changeURIMax] + "..."
			badRequest("the URI of a change may have %d bytes", changeURIMax).reply(answer)
		} else {
			next(answer, r)
		}
		// The HTTP port repeats such a request many times, and logs it when it
		// gives up. A caller cannot choose its RemoteAddr.
		if answer.deferred && strings.Contains(r.RemoteAddr, " over HTTP") {
			return
		}
		line := []any{"user", user, "from", r.RemoteAddr, "action", r.Method + " " + uri + answer.body, "result", http.StatusText(answer.status)}
		if answer.status == http.StatusBadRequest || answer.status == http.StatusForbidden {
			skipped, ok := h.limits.refusals.admit(user, time.Now())
			if !ok {
				return
			}
			if skipped > 0 {
				line = append(line, "skipped_before", skipped)
			}
		}
		if h.options.Log != nil {
			h.options.Log.Info("audit", line...)
		}
	}
}

// auditBody adds to the line of a change what its body asks for.
func auditBody(w http.ResponseWriter, text string) {
	if s, ok := w.(*statusWriter); ok {
		s.body = text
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
	deferred bool   // the answer is a failure for which isDeferral holds
}

func (s *statusWriter) Unwrap() http.ResponseWriter { return s.ResponseWriter }

func (s *statusWriter) WriteHeader(status int) {
	s.status = status
	s.ResponseWriter.WriteHeader(status)
}
