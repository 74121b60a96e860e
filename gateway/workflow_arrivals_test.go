//go:build linux || darwin

package gateway_test

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
)

// Goal: a page of steps sorts the signals, children and deadlines that can end
// a wait by when they came, whatever the order of their rows.
func TestArrivals(t *testing.T) {
	f := startChecked(t, "")
	f.step("wait", "open", `"kind": "signal", "hold": true, "timeout": "1h"`)
	f.step("wait", "plain", `"kind": "signal", "hold": true`)
	f.ask("ok", `"hold": true`)
	f.startChild("child")
	f.about("GET", "/steps").has("items.3.name", "child", "items.3.arrival", "")
	f.step("wait", "nap", `"kind": "wait", "timeout": "50ms"`)
	f.run()
	f.endChild(false)
	f.signal("ok", "true")
	f.signal("plain", "1")

	page := f.about("GET", "/steps").has("items.0.arrival", "", "items.2.arrival", "")
	var last uint64
	for _, path := range []string{"items.4", "items.3", "signals.0", "items.1"} {
		arrival, _ := strconv.ParseUint(page.get(path+".arrival"), 10, 53)
		if arrival <= last {
			t.Errorf("%s has the arrival %d, after %d", page.get(path+".name"), arrival, last)
		}
		last = arrival
	}
	f.about("GET", "/steps?cut=100").has("items.1.arrival", "", "signals.0.arrival", "")
	f.step("wait", "plain", `"kind": "signal"`)
	f.about("GET", "/steps").has("items.1.arrival", "")
}

// Goal: the waits of one request end in the order of its list, and a request
// with an invalid item changes nothing.
func TestWaitsInOrder(t *testing.T) {
	f := startChecked(t, "")
	const nap = `"kind": "wait", "timeout": "0s", "hold": true`
	further := func(count int, fields string) string {
		items := make([]string, count)
		for i := range items {
			items[i] = f.body(fmt.Sprintf(`"action": "wait", "name": "%d"`, i), fields)
		}
		return `"further": [` + strings.Join(items, ", ") + "]"
	}
	f.step("wait", "a", nap, further(1, `"kind": "signal"`)).refused(400, "MALFORMED_PAYLOAD", "hold")
	f.step("wait", "a", nap, further(1, nap+`, "check": true`)).refused(400, "MALFORMED_PAYLOAD", "check")
	f.step("begin", "a", further(1, nap)).refused(400, "MALFORMED_PAYLOAD", "further")
	if f.step("wait", "a", nap, further(256, nap)).get("order") != "" {
		t.Error("a request with too many waits is accepted")
	}
	f.about("GET", "/steps").has("items.#", "0")

	ended := f.step("wait", "a", nap, further(255, nap)).has("order", "1", "further.#", "255")
	for i := range 255 {
		ended.has(fmt.Sprintf("further.%d.step.name", i), fmt.Sprint(i), fmt.Sprintf("further.%d.order", i), fmt.Sprint(i+2))
	}
	f.step("wait", "a", nap, further(1, `"kind": "signal", "hold": true`)).refused(400, "MALFORMED_PAYLOAD", "another kind")
}
