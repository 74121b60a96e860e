package admin

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"

	"github.com/mortarmq/mortarmq/internal/reason"
	"github.com/mortarmq/mortarmq/wire"
)

// failure is a reply that reports an error.
type failure struct {
	status int
	code   wire.Code
	Error
}

// newFailure returns the failure for a code. An empty text stands for the
// registry's.
func newFailure(code wire.Code, text string) *failure {
	if text == "" {
		info, _ := code.Info()
		text = info.Advice
	}
	status := http.StatusServiceUnavailable
	switch code {
	case wire.CodeUnknownTopic, wire.CodeUnknownPartition, wire.CodeUnknownGroup, wire.CodeUnknownJob, wire.CodeUnknownSchedule:
		status = http.StatusNotFound
	case wire.CodeInvalidTopic, wire.CodeGroupMemberLimit, wire.CodeGroupExistsMismatch, wire.CodeQuotaExceeded:
		status = http.StatusConflict
	case wire.CodeMalformedPayload:
		status = http.StatusBadRequest
	case wire.CodeRateLimited:
		status = http.StatusTooManyRequests
	case wire.CodeNotPermitted:
		status = http.StatusForbidden
	case wire.CodeAuthFailed:
		status = http.StatusUnauthorized
	}
	return &failure{status, code, Error{Code: fmt.Sprintf("%04X", uint16(code)), Name: code.String(), Message: text, Reason: reason.Of(code, text)}}
}

// badRequest returns the failure of a malformed request.
func badRequest(format string, args ...any) *failure {
	return newFailure(wire.CodeMalformedPayload, fmt.Sprintf(format, args...))
}

// isGone reports whether what a snapshot had may have been deleted since.
func (f *failure) isGone() bool {
	return f.status == http.StatusNotFound || f.status == http.StatusForbidden
}

// isDeferral reports whether the request has certainly had no effect, and is
// told to come again.
func (f *failure) isDeferral() bool {
	info, _ := f.code.Info()
	comeAgain := f.status == http.StatusTooManyRequests || f.status == http.StatusServiceUnavailable
	return comeAgain && !f.Partial && info.Outcome != wire.OutcomeUnknown
}

func (f *failure) reply(w http.ResponseWriter) {
	if s, ok := w.(*statusWriter); ok {
		s.deferred = f.isDeferral()
	}
	reply(w, f.status, f.Error)
}

func reply(w http.ResponseWriter, status int, body any) {
	beginJSON(w, status)
	writeJSON(indented{w}, body)
}

func beginJSON(w http.ResponseWriter, status int) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("X-Content-Type-Options", "nosniff") // or a browser might run HTML in a value
	w.WriteHeader(status)
}

func writeJSON(w io.Writer, body any) {
	enc := json.NewEncoder(w)
	enc.SetEscapeHTML(false)
	_ = enc.Encode(body) // the reader has gone
}

// indented indents small bodies for people to read. Each Write must be one
// body.
type indented struct{ io.Writer }

func (i indented) Write(b []byte) (int, error) {
	var out bytes.Buffer
	if len(b) > indentMax || json.Indent(&out, b, "", "  ") != nil {
		return i.Writer.Write(b)
	}
	if _, err := i.Writer.Write(out.Bytes()); err != nil {
		return 0, fmt.Errorf("answer: %w", err)
	}
	return len(b), nil
}
