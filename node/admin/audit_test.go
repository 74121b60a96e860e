package admin

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// Goal: a user cannot make a line of the audit log as long as a request.
func TestAuditLineIsShort(t *testing.T) {
	var log strings.Builder
	h := &handler{options: Options{Log: slog.New(slog.NewTextHandler(&log, nil))}}
	refuse := h.audited("app", func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusForbidden) })
	refuse(httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/v1/topics/"+strings.Repeat("x", 15_000), nil))
	if line := log.String(); len(line) > auditURIMax+200 || !strings.Contains(line, "POST /v1/topics/x") || !strings.Contains(line, "Forbidden") {
		t.Errorf("%d bytes: %.200s", len(line), line)
	}
}
