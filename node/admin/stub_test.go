//go:build linux || darwin

package admin

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"

	"github.com/mortarmq/mortarmq/node/admin/internal/metrics"
	"github.com/mortarmq/mortarmq/node/query"
	"github.com/mortarmq/mortarmq/node/query/inspect"
	"github.com/mortarmq/mortarmq/wire/api"
)

// stub answers every query with one answer.
type stub struct{ query.Reply }

func (s stub) Query(context.Context, query.Query) (query.Reply, error) { return s.Reply, nil }

// get requests a path. Host is the Host header, or "" for the server's address.
func get(t *testing.T, server *httptest.Server, host, path string) (int, string) {
	t.Helper()
	req, err := http.NewRequest(http.MethodGet, server.URL+path, nil)
	if err != nil {
		t.Fatal(err)
	}
	if host != "" {
		req.Host = host
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, string(text)
}

// Goal: health reports damage, by its status and in words with place and
// diagnostic id. Readiness does not, because the rest is served. Both report
// what stops everything.
func TestHealthLevels(t *testing.T) {
	hit := []api.Damage{{Topic: "orders", Partition: 3, DiagnosticID: "x-1", Path: "topics/1/3/1.mqs", Offset: 64, Sequence: 7, What: "bad"}}
	three := make([]inspect.PeerInfo, 3)
	for _, c := range []struct {
		info           inspect.BrokerInfo
		level          string
		healthy, ready int
	}{
		{inspect.BrokerInfo{Serving: true}, "healthy", 200, 200},
		{inspect.BrokerInfo{Serving: true, LowSpace: true}, "low_space", 200, 200},
		{inspect.BrokerInfo{Serving: true, Damaged: hit}, "damaged", 503, 200},
		{inspect.BrokerInfo{Serving: true, Damaged: hit, JournalStall: true}, "disk_full", 503, 503},
		{inspect.BrokerInfo{}, "recovering", 503, 503},
		{inspect.BrokerInfo{Serving: true, Stopping: true}, "stopping", 503, 503},
		{inspect.BrokerInfo{Peers: three, Quorum: inspect.QuorumReadOnly}, "recovering", 503, 503},
		{inspect.BrokerInfo{Peers: three, Role: inspect.RoleFollower}, "healthy", 200, 200},
		{inspect.BrokerInfo{Peers: three, Role: inspect.RoleFollower, CatchingUp: true}, "catching_up", 200, 503},
		{inspect.BrokerInfo{Peers: three, Role: inspect.RoleFollower, Quorum: inspect.QuorumReadOnly}, "read_only", 503, 503},
		{inspect.BrokerInfo{Peers: three, Role: inspect.RoleStandby}, "healthy", 200, 200},
		{inspect.BrokerInfo{Peers: three, Role: inspect.RoleStandby, Quorum: inspect.QuorumReadOnly}, "read_only", 503, 503},
		{inspect.BrokerInfo{Peers: three, Role: inspect.RoleLearner, Quorum: inspect.QuorumSoft}, "learner", 503, 503},
		{inspect.BrokerInfo{Peers: three, Role: inspect.RoleLeader, Serving: true, Quorum: inspect.QuorumSoft}, "soft", 200, 200},
		{inspect.BrokerInfo{Peers: three, Role: inspect.RoleLeader, Serving: true, Quorum: inspect.QuorumReadOnly}, "read_only", 503, 503},
	} {
		server := httptest.NewServer(Handler(stub{query.Reply{Answer: &c.info}}, Options{}))
		healthy, text := get(t, server, "", "/healthz")
		ready, _ := get(t, server, "", "/readyz")
		live, liveText := get(t, server, "", "/livez")
		server.Close()
		var body api.Broker
		if err := json.Unmarshal([]byte(text), &body); err != nil {
			t.Fatal(err)
		}
		var liveness struct {
			Live          bool
			Level, Reason string
		}
		if err := json.Unmarshal([]byte(liveText), &liveness); err != nil || !liveness.Live || liveness.Level != c.level || liveness.Reason != body.Reason {
			t.Errorf("%+v: /livez has %s", c.info, liveText)
		}
		if healthy != c.healthy || ready != c.ready || live != 200 || body.Level != c.level {
			t.Errorf("%+v: %d %d %s", c.info, healthy, ready, text)
		}
		if c.level == "damaged" && (!strings.Contains(body.Reason, "partition 3 of orders") || len(body.Damaged) != 1 || body.Damaged[0].DiagnosticID != "x-1") {
			t.Errorf("%s", text)
		}
	}
	for n, want := range map[int]string{
		1: "x-1); the rest", 2: "x-1); 1 other partition is damaged too; the rest", 3: "x-1); 2 other partitions are damaged too; the rest",
	} {
		if text := damagedReason(slices.Repeat(hit, n)); !strings.Contains(text, want) {
			t.Error(text)
		}
	}
}

// Goal: unknown paths are refused in JSON like all else, and unknown methods
// with those that the path takes.
func TestUnknown(t *testing.T) {
	server := httptest.NewServer(Handler(stub{query.Reply{Answer: &inspect.BrokerInfo{Serving: true}}}, Options{NoMetrics: true}))
	defer server.Close()
	for _, c := range []struct {
		method, path string
		status       int
		allow        string
	}{
		{"GET", "/v2", 404, ""}, {"GET", "/v1", 404, ""}, {"POST", "/nothing", 404, ""}, {"GET", "/metrics", 404, ""}, {"GET", "/v1/groups/", 404, ""},
		{"GET", "//v1/nothing", 404, ""}, {"GET", "/v1/groups/%00", 404, ""}, {"DELETE", "/v1/dlq/orders/purged", 404, ""}, {"GET", "/%ff", 404, ""},
		{"POST", "/healthz", 405, "GET, HEAD"}, {"PUT", "/v1/topics", 405, "GET, HEAD"}, {"DELETE", "/v1/topics/a/b", 405, "GET, HEAD"},
		{"GET", "/v1/dlq/orders/purge", 405, "POST"}, {"PATCH", "/v1/groups/g", 405, "DELETE, GET, HEAD"}, {"POST", "/", 405, "GET, HEAD"},
	} {
		req, err := http.NewRequest(c.method, server.URL+c.path, nil)
		if err != nil {
			t.Fatal(err)
		}
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		var e api.Error
		err = json.NewDecoder(resp.Body).Decode(&e)
		resp.Body.Close()
		if err != nil || resp.StatusCode != c.status || resp.Header.Get("Allow") != c.allow ||
			e.Code != "0002" || e.Name != "UNKNOWN_OP" || !strings.Contains(e.Message, strings.TrimPrefix(c.path, "/")) {
			t.Errorf("%s %s: %s, Allow %q, %+v %v", c.method, c.path, resp.Status, resp.Header.Get("Allow"), e, err)
		}
	}
}

// Goal: the name of the scheme is accepted in any case, the token only in its
// own.
func TestBearer(t *testing.T) {
	for value, want := range map[string]bool{
		"Bearer Secret": true, "bearer Secret": true, "BEARER Secret": true, "bEaReR  Secret": true,
		"Bearer secret": false, "Bearer": false, "": false, "Secret": false, "Basic Secret": false, "BearerSecret": false, "Bearer\tSecret": false,
	} {
		r := httptest.NewRequest(http.MethodPost, "/", nil)
		r.Header.Set("Authorization", value)
		if token, _ := bearer(r); (token == "Secret") != want {
			t.Errorf("%q: %v", value, !want)
		}
	}
}

// Goal: over loopback only an address, localhost and the name in listen_admin
// are accepted. A name that was made to lead here is refused for every path.
func TestHost(t *testing.T) {
	h := newHandler(stub{query.Reply{Answer: &inspect.BrokerInfo{Serving: true}}}, Options{})
	h.listenAddr = "Admin.internal:7190"
	server := httptest.NewServer(h.mux())
	defer server.Close()
	for host, want := range map[string]int{
		"": 200, "127.0.0.1": 200, "127.0.0.1:7190": 200, "[::1]:7190": 200, "[::1]": 200, "10.1.2.3": 200, "localhost": 200,
		"LOCALHOST.:7190": 200, "admin.internal": 200, "admin.internal:1": 200,
		"evil.example": 403, "evil.example:7190": 403, "localhost.evil.example": 403, "127.0.0.1.evil.example": 403, "admin": 403,
	} {
		for _, path := range []string{"/healthz", "/v1/broker"} {
			if code, text := get(t, server, host, path); code != want {
				t.Errorf("Host %q %s: %d, want %d: %s", host, path, code, want, text)
			}
		}
	}
}

// Goal: the buckets of the latency begin at 1 ms, double, and reach over a
// minute.
func TestLatencyBuckets(t *testing.T) {
	_, text := get(t, newBroker(t, Options{}, "").server, "", "/metrics")
	parser := expfmt.NewTextParser(model.UTF8Validation)
	families, err := parser.TextToMetricFamilies(strings.NewReader(text))
	if err != nil {
		t.Fatal(err)
	}
	h := families["mortarmq_e2e_latency_seconds"].GetMetric()[0].GetHistogram()
	bound := 0.001
	for _, b := range h.GetBucket() {
		if math.IsInf(b.GetUpperBound(), 1) {
			break
		}
		if got := b.GetUpperBound(); math.Abs(got-bound) > 1e-9 {
			t.Errorf("a bucket up to %v s, %v was due", got, bound)
		}
		bound *= 2
	}
	if bound < 120 || bound > 140 {
		t.Errorf("the last bucket is %v s", bound/2)
	}
}

// Goal: however many topics, partitions and groups there are, a scrape has a
// bounded number of series, and its sums are those of all.
func TestSeriesBounded(t *testing.T) {
	s := &inspect.Stats{Broker: inspect.BrokerInfo{Serving: true}}
	for i := range metrics.TopicSeriesMax + 100 {
		topic := inspect.TopicStats{ID: uint16(2*i + 1), Name: fmt.Sprintf("t%d", i), Produced: 3, Bytes: 5, Delayed: 1}
		topic.Partitions = make([]inspect.PartitionStats, 16)
		for p := range topic.Partitions {
			topic.Partitions[p] = inspect.PartitionStats{LastSeq: 2, Depth: 1}
		}
		s.Topics = append(s.Topics, topic)
	}
	for i := range metrics.GroupSeriesMax + 100 {
		s.Groups = append(s.Groups, inspect.GroupStats{
			Name: fmt.Sprintf("g%d", i), Topic: "t1", Lag: 7, Backlog: api.Backlog{Delayed: 1}, Delivered: 1, HasOldest: i%2 == 0, OldestMillis: uint64(i) * 1000,
		})
	}
	server := httptest.NewServer(Handler(stub{query.Reply{Answer: s}}, Options{}))
	defer server.Close()
	code, text := get(t, server, "", "/metrics")
	if code != http.StatusOK {
		t.Fatal(code, text)
	}
	parser := expfmt.NewTextParser(model.UTF8Validation)
	families, err := parser.TextToMetricFamilies(strings.NewReader(text))
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		series int
		sum    float64
	}{
		"mortarmq_topic_messages_produced_total":  {metrics.TopicSeriesMax + 1, 3 * (metrics.TopicSeriesMax + 100)},
		"mortarmq_topic_bytes_total":              {metrics.TopicSeriesMax + 1, 5 * (metrics.TopicSeriesMax + 100)},
		"mortarmq_partition_depth":                {metrics.PartitionSeriesMax + metrics.TopicSeriesMax + 1, 16 * (metrics.TopicSeriesMax + 100)},
		"mortarmq_partition_last_seq":             {metrics.PartitionSeriesMax + metrics.TopicSeriesMax + 1, 32 * (metrics.TopicSeriesMax + 100)},
		"mortarmq_group_lag":                      {metrics.GroupSeriesMax + 1, 7 * (metrics.GroupSeriesMax + 100)},
		"mortarmq_topic_messages_delivered_total": {metrics.GroupSeriesMax + 1, metrics.GroupSeriesMax + 100},
		"mortarmq_group_oldest_unsettled_seconds": {metrics.GroupSeriesMax + 1, -1},
		"mortarmq_topic_delayed":                  {metrics.TopicSeriesMax + 1, metrics.TopicSeriesMax + 100},
		"mortarmq_group_delayed":                  {metrics.GroupSeriesMax + 1, metrics.GroupSeriesMax + 100},
		"mortarmq_partitions_damaged":             {1, 0},
	} {
		f := families[name]
		sum := 0.0
		for _, m := range f.GetMetric() {
			sum += m.GetGauge().GetValue() + m.GetCounter().GetValue()
		}
		if len(f.GetMetric()) > c.series || c.sum >= 0 && sum != c.sum {
			t.Errorf("%s: %d series, at most %d; sum %v, want %v", name, len(f.GetMetric()), c.series, sum, c.sum)
		}
	}
}
