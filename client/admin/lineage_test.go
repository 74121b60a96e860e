package admin

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mortarmq/mortarmq/wire/api"
)

// twoLeaders are the admin ports of both sites. The named one responds last.
type twoLeaders struct{ slow string }

func (l twoLeaders) RoundTrip(r *http.Request) (*http.Response, error) {
	status := api.Broker{Role: "leader", LeaderEpoch: 9, Lineage: "old"}
	if r.URL.Hostname() == "new" {
		status = api.Broker{Role: "leader", LeaderEpoch: 2, Lineage: "new", RetiredLineages: []string{"old"}}
	}
	if r.URL.Hostname() == l.slow {
		time.Sleep(leaderWait / 2)
	}
	w := httptest.NewRecorder()
	err := json.NewEncoder(w).Encode(status)
	return w.Result(), err
}

// Goal: an operator who lists both sites reaches the promoted node, even if the
// retired site has a higher epoch.
func TestPromotedLeaderIsPreferred(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, slow := range []string{"old", "new"} {
			c, _ := New(Options{Addrs: []string{"old:1", "new:1"}, Transport: twoLeaders{slow}})
			if status, err := c.Broker(t.Context()); err != nil || status.Lineage != "new" {
				t.Errorf("with a slow %s site: %+v, %v", slow, status, err)
			}
		}
	})
}
