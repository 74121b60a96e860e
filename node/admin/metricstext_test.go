package admin

import (
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/common/expfmt"

	"github.com/mortarmq/mortarmq/node/inspect"
)

// Goal: the series of topics and groups have the lines that the library of
// Prometheus would write, whatever is in a name.
func TestMetricsText(t *testing.T) {
	stats := &inspect.Stats{
		Topics: []inspect.TopicStats{{
			Name: "t", Produced: 1 << 40, Delayed: 1, Named: 1, Results: 1, Schedules: &inspect.ScheduleStats{}, Partitions: make([]inspect.PartitionStats, 2),
		}},
		Groups: []inspect.GroupStats{
			{Name: "a\"b\\c\nü", Topic: "t", Start: -3, HasOldest: true, OldestMillis: 1234, InFlight: 1, Delayed: 1},
			{Name: "s", Shared: true, ByKey: true, HasOldestReady: true, Held: inspect.HoldPaused, Priorities: inspect.Priorities{{Waiting: 1, HasOldest: true}}},
		},
	}
	lines := func(s *inspect.Stats, text textSeries) []string {
		all, w := prometheus.NewRegistry(), httptest.NewRecorder()
		all.MustRegister(scrape{s, nil})
		writeMetrics(w, httptest.NewRequest("GET", "/metrics", nil), expfmt.NewFormat(expfmt.TypeTextPlain), all, text)
		return slices.Sorted(strings.Lines(w.Body.String()))
	}
	text := textSeries{}
	namedMetrics(text, stats)
	if got, want := lines(&inspect.Stats{}, text), lines(stats, nil); !slices.Equal(got, want) || len(text) < 30 {
		t.Fatalf("got\n%s\nwant\n%s", got, want)
	}
}
