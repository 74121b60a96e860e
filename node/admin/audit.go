package admin

import "net/http"

// auditURIMax is how many bytes are logged of the URI of a request that is
// forbidden. Others are logged whole, or a user could hide what it has done.
const auditURIMax = 1024

// audited logs each request that is no read, with who sent it, from where, and
// the status of the answer. Those without a right token are left out: strangers
// could fill the log.
func (h *handler) audited(user string, next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if h.options.Log == nil || r.Method == http.MethodGet || r.Method == http.MethodHead || !h.hasToken(r) {
			next(w, r)
			return
		}
		answer := &statusWriter{ResponseWriter: w, status: http.StatusOK}
		next(answer, r)
		action := r.Method + " " + r.RequestURI
		if answer.status == http.StatusForbidden && len(r.RequestURI) > auditURIMax {
			action = r.Method + " " + r.RequestURI[:auditURIMax] + "..."
		}
		h.options.Log.Info("audit", "user", user, "from", r.RemoteAddr, "action", action, "result", http.StatusText(answer.status))
	}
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
