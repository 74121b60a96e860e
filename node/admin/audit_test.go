package admin

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// Goal: a user cannot write long lines into the audit log without a right, and
// cannot hide what it has done behind a long URI.
func TestAuditOfLongURI(t *testing.T) {
	audit := func(status int) string {
		var log strings.Builder
		h := &handler{options: Options{Log: slog.New(slog.NewTextHandler(&log, nil))}}
		r := httptest.NewRequest(http.MethodPost, "/v1/dlq/t/purge?"+strings.Repeat("&", 15_000)+"group=g", nil)
		h.audited("app", func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) })(httptest.NewRecorder(), r)
		return log.String()
	}
	if line := audit(http.StatusForbidden); len(line) > auditURIMax+200 || !strings.Contains(line, "POST /v1/dlq/t/purge") {
		t.Errorf("forbidden: %d bytes: %.200s", len(line), line)
	}
	if !strings.Contains(audit(http.StatusOK), "group=g") {
		t.Error("the line of a request that was executed lacks an argument")
	}
}
