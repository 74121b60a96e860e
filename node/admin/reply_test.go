package admin

import (
	"encoding/json"
	"math"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/wire/api"
)

// amounts are the 64-bit fields that are counts, sizes and times, and so JSON
// numbers.
var amounts = []string{
	"uptime_s", "free_bytes", "offset", "produced", "bytes", "plain", "depth", "purged", "redriven", "skipped", "start", "lag", "lost_syncs",
	"in_flight", "dead", "delivered", "dropped", "dlq", "quarantined", "retries", "oldest_unsettled_ms", "oldest_delivery_ms", "refused", "sent",
	"leases_expired", "members_silenced", "unreadable", "e2e_latency_p50_ms", "e2e_latency_p90_ms", "e2e_latency_p99_ms",
	"checkpoint_age_ms", "producer_window_bytes", "groups_bytes", "rejected", "last_heard_ms", "lease_ends_ms", "credit_bytes", "window_bytes",
	"removed", "delayed", "expired", "ready", "blocked", "dead_letters", "given_up", "oldest_ready_ms", "retrying", "waiting", "oldest_ms",
	"runnable", "oldest_due_ms",
	"cancelled", "too_late", "done", "suspended", "held_jobs", "lost",
	"value", // of a setting: an amount within its range
}

// Goal: in every body of the port a 64-bit field is a string, unless it is a
// known amount.
func TestNumbersAreStrings(t *testing.T) {
	seen := 0
	var walk func(t reflect.Type, name string) []string
	walk = func(at reflect.Type, name string) (bad []string) {
		switch at.Kind() {
		case reflect.Pointer, reflect.Slice, reflect.Map:
			return walk(at.Elem(), name)
		case reflect.Struct:
			for i := range at.NumField() {
				f := at.Field(i)
				if tag, _, _ := strings.Cut(f.Tag.Get("json"), ","); tag != "-" {
					bad = append(bad, walk(f.Type, tag)...)
				}
			}
		case reflect.Uint64, reflect.Int64:
			if at == reflect.TypeFor[api.Uint64]() {
				seen++
			} else if !slices.Contains(amounts, name) {
				return []string{name}
			}
		default:
		}
		return bad
	}
	for _, body := range []any{
		api.Broker{}, api.Topic{}, api.Tail{}, api.Group{}, api.GroupReset{}, api.Leader{},
		api.DeadLetters{}, api.Redriven{}, api.Purged{}, api.Explanation{}, Stats{},
	} {
		if bad := walk(reflect.TypeOf(body), ""); len(bad) > 0 {
			t.Errorf("%T: numbers that may lose digits: %v", body, bad)
		}
	}
	if seen < 20 {
		t.Errorf("only %d fields are strings: the test looks at too little", seen)
	}
}

// Goal: no digit is lost, and our own reader accepts what was written.
func TestUint64(t *testing.T) {
	for _, n := range []api.Uint64{0, 1, 1<<53 + 1, math.MaxUint64} {
		data, err := json.Marshal([]api.Uint64{n})
		var back []api.Uint64
		if err != nil || json.Unmarshal(data, &back) != nil || back[0] != n || data[1] != '"' {
			t.Errorf("%d: %s %v %v", n, data, back, err)
		}
	}
	for _, text := range []string{`"-1"`, `"18446744073709551616"`, `""`, `"x"`} {
		if err := json.Unmarshal([]byte(text), new(api.Uint64)); err == nil {
			t.Errorf("%s is taken", text)
		}
	}
}
