package admin

import (
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/wire"
)

const (
	// changeURIMax is how many bytes the URI of a change may have. So its line
	// in the log is short, and still has all that was done.
	changeURIMax = 4096
	// refusalsMax is how many bad or forbidden requests are logged a second.
	refusalsMax = 20
)

// audited logs each request that is no read, with who sent it, from where, and
// the status of the answer. Those without a right token are left out: strangers
// could fill the log.
func (h *handler) audited(user string, next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet || r.Method == http.MethodHead || !h.hasToken(r) {
			next(w, r)
			return
		}
		answer, uri := &statusWriter{ResponseWriter: w, status: http.StatusOK}, r.RequestURI
		if len(uri) > changeURIMax {
			uri = uri[:changeURIMax] + "..."
			newFailure(wire.CodeMalformedPayload, fmt.Sprintf("the URI of a change may have %d bytes", changeURIMax)).reply(answer)
		} else {
			next(answer, r)
		}
		line := []any{"user", user, "from", r.RemoteAddr, "action", r.Method + " " + uri, "result", http.StatusText(answer.status)}
		if answer.status == http.StatusBadRequest || answer.status == http.StatusForbidden {
			skipped, ok := h.limits.refusals.admit(time.Now())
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

// refusalRate keeps users who may change nothing from filling the log.
type refusalRate struct {
	mu      sync.Mutex
	began   time.Time // the present second
	logged  int       // in it
	skipped int       // since the last line
}

// admit reports whether a refusal is logged, and how many before it were not.
func (r *refusalRate) admit(now time.Time) (skipped int, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now.Sub(r.began) >= time.Second {
		r.began, r.logged = now, 0
	}
	if r.logged == refusalsMax {
		r.skipped++
		return 0, false
	}
	r.logged++
	skipped, r.skipped = r.skipped, 0
	return skipped, true
}

// statusWriter keeps the status of an answer.
type statusWriter struct {
	http.ResponseWriter
	status int
}

func (s *statusWriter) Unwrap() http.ResponseWriter { return s.ResponseWriter }

func (s *statusWriter) WriteHeader(status int) {
	s.status = status
	s.ResponseWriter.WriteHeader(status)
}
