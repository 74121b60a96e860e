//go:build linux || darwin

package admin

import (
	"net/http"
	"os"
	"regexp"
	"runtime"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/relay"
	"github.com/mortarmq/mortarmq/node/inspect"
)

// Goal: after some of everything has happened, every metric of metrics.md is
// there with its labels, and the numbers of a scrape add up.
func TestMetrics(t *testing.T) {
	b := newBroker(t, Options{}, "")
	b.publish("orders", 20)
	rejected := 0
	b.consume("orders", "g", 20, func(d *client.Delivery) error {
		if rejected++; rejected <= 3 {
			return client.Reject(errBad)
		}
		return nil
	})
	s := b.scrape()
	labels := " group=g topic=orders"
	for name, want := range map[string]float64{
		"mortarmq_topic_messages_produced_total topic=orders": 20, "mortarmq_topic_messages_delivered_total" + labels: 17,
		"mortarmq_topic_messages_dropped_total" + labels: 3, "mortarmq_topic_messages_dlq_total" + labels: 3,
		"mortarmq_group_lag" + labels: 0, "mortarmq_group_in_flight" + labels: 0, "mortarmq_group_start" + labels: 0,
		"mortarmq_group_retries_total" + labels: 0, "mortarmq_quorum_state": 0, "mortarmq_leader_epoch": 1, "mortarmq_connections": 1,
		"mortarmq_topic_messages_produced_total topic=orders.dlq": 3, "mortarmq_group_members" + labels: 0,
		"mortarmq_e2e_latency_seconds": 20, "mortarmq_build_info goversion=" + runtime.Version() + " version=test": 1,
	} {
		if got, ok := s[name]; !ok || got != want {
			t.Errorf("%s is %v (%v), want %v", name, got, ok, want)
		}
	}
	if got := s["mortarmq_partition_last_seq partition=0 topic=orders"] + s["mortarmq_partition_last_seq partition=1 topic=orders"]; got != 20 {
		t.Errorf("last_seqs add up to %v", got)
	}
	for _, name := range []string{
		"mortarmq_broker_uptime_seconds", "mortarmq_topic_bytes_total topic=orders", "mortarmq_partition_depth partition=0 topic=orders",
		"mortarmq_e2e_latency_ms quantile=p50", "mortarmq_e2e_latency_ms quantile=p90", "mortarmq_e2e_latency_ms quantile=p99",
		"mortarmq_journal_flush_seconds", "mortarmq_journal_batch_bytes", "mortarmq_checkpoint_op", "go_goroutines",
	} {
		if _, ok := s[name]; !ok {
			t.Errorf("%s is missing", name)
		}
	}
	off := newBroker(t, Options{NoMetrics: true}, "")
	if status := off.call("GET", "/metrics", "", nil); status != http.StatusNotFound {
		t.Fatalf("metrics that are switched off: %d", status)
	}
}

// Goal: docs/reference/metrics.md names exactly the metrics that exist.
func TestMetricsDocs(t *testing.T) {
	data, err := os.ReadFile("../../docs/reference/metrics.md")
	if err != nil {
		t.Fatal(err)
	}
	one := prometheus.NewRegistry()
	one.MustRegister(scrape{&inspect.Stats{
		Topics: []inspect.TopicStats{{Name: "t", Delayed: 1, Named: 1, Results: 1, Schedules: &inspect.ScheduleStats{}, Partitions: []inspect.PartitionStats{{}}}},
		Groups: []inspect.GroupStats{
			{Name: "g", HasOldest: true, HasOldestDue: true, InFlight: 1, Delayed: 1},
			{Name: "s", Shared: true, ByKey: true, HasOldestReady: true, Held: inspect.HoldPaused, Priorities: inspect.Priorities{{Waiting: 1, HasOldest: true}}},
		},
		Rejected: []inspect.CodeCount{{}}, LatencyCount: 1, Journal: inspect.JournalStats{CheckpointOp: 1},
		Broker: inspect.BrokerInfo{Reports: []inspect.CodeCount{{}}, Peers: []inspect.PeerInfo{{Met: true, HasProgress: true}}},
	}, relay.New(relay.Options{})})
	one.MustRegister(expiries{"tls_cert_file": {}}, &lastBackup{})
	families, err := one.Gather()
	if err != nil {
		t.Fatal(err)
	}
	there := map[string]bool{}
	for _, f := range families {
		there[f.GetName()] = true
		if !strings.Contains(string(data), "`"+f.GetName()+"`") {
			t.Errorf("docs/reference/metrics.md lacks %s", f.GetName())
		}
	}
	for _, name := range regexp.MustCompile("`(mortarmq_[a-z0-9_]+)`").FindAllStringSubmatch(string(data), -1) {
		if !there[name[1]] {
			t.Errorf("docs/reference/metrics.md names %s, which there is not", name[1])
		}
	}
}
