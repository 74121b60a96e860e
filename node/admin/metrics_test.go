//go:build linux || darwin

package admin

import (
	"net/http"
	"runtime"
	"testing"

	"github.com/mortarmq/mortarmq/client"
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
