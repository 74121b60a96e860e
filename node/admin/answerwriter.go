package admin

import (
	"net/http"
	"time"
)

// answerWriter writes an answer in pieces and gives each a deadline. A reader
// that misses one loses the connection, so slow readers do not hold memory for
// ever.
type answerWriter struct {
	http.ResponseWriter
	control *http.ResponseController
	timeout time.Duration
	onBegin func() // called before the first byte
	began   time.Time
	written int
}

func (a *answerWriter) Unwrap() http.ResponseWriter { return a.ResponseWriter }

func (a *answerWriter) WriteHeader(status int) {
	a.setDeadline()
	a.ResponseWriter.WriteHeader(status)
}

// setDeadline sets the deadline of the next piece. The writers of tests have
// none, and its error is ignored for them.
func (a *answerWriter) setDeadline() {
	if a.began.IsZero() {
		a.began = time.Now()
		a.onBegin()
	}
	_ = a.control.SetWriteDeadline(a.began.Add(a.timeout + writeMore*time.Duration(a.written>>20)))
}

func (a *answerWriter) Write(b []byte) (n int, err error) {
	for len(b) > 0 && err == nil {
		a.setDeadline()
		var k int
		k, err = a.ResponseWriter.Write(b[:min(len(b), writePiece)])
		n, b, a.written = n+k, b[k:], a.written+k
	}
	return n, err
}
