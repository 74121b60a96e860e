package admin_test

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mortarmq/mortarmq/client/admin"
)

// startingPort is the admin port of a broker that serves from readyAt on.
type startingPort struct{ readyAt time.Time }

func (p startingPort) RoundTrip(*http.Request) (*http.Response, error) {
	w, body := httptest.NewRecorder(), "{}"
	if time.Now().Before(p.readyAt) {
		w.WriteHeader(http.StatusServiceUnavailable)
		body = `{"code": "2003", "name": "METADATA_READ_ONLY", "message": "the broker is starting", "reason": "starting"}`
	}
	_, err := w.WriteString(body)
	return w.Result(), err
}

// Goal: by default a request outlasts the first start of a cluster. An explicit
// RetryTimeout is not extended.
func TestWaitsForNewCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, timeout := range []time.Duration{0, 5 * time.Second} {
			c, _ := admin.New(admin.Options{Transport: startingPort{time.Now().Add(8 * time.Second)}, RetryTimeout: timeout})
			if _, err := c.Nodes(t.Context()); (err == nil) != (timeout == 0) {
				t.Errorf("RetryTimeout %v: %v", timeout, err)
			}
		}
	})
}
