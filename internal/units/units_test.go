package units

import (
	"math"
	"strings"
	"testing"
	"time"
)

// refuses checks that the error for each text contains the cause.
func refuses[T any](t *testing.T, parse func(string) (T, error), causes map[string]string) {
	t.Helper()
	for text, cause := range causes {
		if got, err := parse(text); err == nil || !strings.Contains(err.Error(), cause) {
			t.Errorf("%q: got %v, %v; want an error with %q", text, got, err, cause)
		}
	}
}

// Goal: sizes have their exact value, and an ambiguous one is refused.
func TestSize(t *testing.T) {
	for text, want := range map[string]int64{
		"4096": 4096, "010": 10, "+7B": 7, "10GB": 1e10, "512Mi": 512 << 20, "1.5GiB": 3 << 29, " 64 mib ": 64 << 20,
		"0.1KiB": 102, "1.1kB": 1100, ".5TB": 5e11, "9223372036854775807": math.MaxInt64,
	} {
		if got, err := Size(text); got != want || err != nil {
			t.Errorf("%q: got %d, %v; want %d", text, got, err, want)
		}
	}
	refuses(t, Size, map[string]string{
		"": "not a size", "-1": "not a size", "MiB": "not a size", "1e3": "not a size", "1Gbit": "not a size",
		"10M": "10MB for powers of 1000, or 10MiB", "1,5GB": "with a point", "1.000": "whole number", "8388608TiB": "too large",
	})
}

// Goal: durations have their exact value, which is Go's where Go has one.
func TestDuration(t *testing.T) {
	cases := map[string]time.Duration{"1w": 7 * day, "1d12h": 36 * time.Hour, "-1.5d": -36 * time.Hour,
		"7 Days": 7 * day, "1h 30min": 90 * time.Minute, "30S": 30 * time.Second, "2 hrs 5 mins": 125 * time.Minute}
	for _, text := range strings.Fields("0 -0 +5s .5s 5.s 010s 1h30m -1h30m 1.5ms 3µs 3μs 7ns 2562047h") {
		cases[text], _ = time.ParseDuration(text)
	}
	for text, want := range cases {
		if got, err := Duration(text); got != want || err != nil {
			t.Errorf("%q: got %v, %v; want %v", text, got, err, want)
		}
	}
	refuses(t, Duration, map[string]string{
		"": "with a unit", "5": "with a unit", "1h30": "with a unit", "--1d": "with a unit", "1d-1h": "with a unit",
		"1M": "ambiguous", "1y": "unknown unit", "1,5h": "with a point", "200000d": "too long",
	})
	if got, err := Millis("200000d"); got != 200000*86400000 || err != nil {
		t.Error(got, err)
	}
	refuses(t, Millis, map[string]string{"1500us": "whole number", "99999999999999w": "too long"})
}

// Goal: a time without a zone is in that of now, and a bare number is no time.
func TestTime(t *testing.T) {
	now := time.Date(2026, 12, 26, 12, 0, 0, 0, time.FixedZone("", 3600))
	parse := func(text string) (time.Time, error) { return Time(text, now) }
	for text, want := range map[string]string{
		"2026-12-26": "2026-12-25T23:00:00Z", "2026-12-26 08:30": "2026-12-26T07:30:00Z", "2026-12-26t08:30:01.5z": "2026-12-26T08:30:01.5Z",
		"2026-12-26 08:30:00-02:00": "2026-12-26T10:30:00Z", "2026-12-26T08:30:00+0200": "2026-12-26T06:30:00Z",
		"2026-12-26 08:30:00 -0200": "2026-12-26T10:30:00Z", "2026-12-26 08:30:00+02": "2026-12-26T06:30:00Z", "2026-12-26 08:30 UTC": "2026-12-26T08:30:00Z",
		"2026-12-26 08:30:00.5 02:00": "2026-12-26T06:30:00.5Z", "2026-12-26T08:30:00 02:00": "2026-12-26T06:30:00Z",
		"@1798272000": "2026-12-26T08:00:00Z", "-1w": "2026-12-19T11:00:00Z", "+1d12h": "2026-12-27T23:00:00Z",
	} {
		if got, err := parse(text); got.UTC().Format(time.RFC3339Nano) != want || err != nil {
			t.Errorf("%q: got %v, %v; want %s", text, got, err, want)
		}
	}
	refuses(t, parse, map[string]string{
		"20261226": "not a time", "01/02/2026": "not a time", "2026-02-30": "not a time", "1h": "not a time", "-1": "with a unit", "@1798272000000": "seconds",
	})
}

// Goal: only a float that is exactly and unambiguously whole becomes digits.
func TestWhole(t *testing.T) {
	for text, want := range map[string]string{"5.0": "5", "-2.00": "-2", "1e+06": "1000000", "1.5E3": "1500", "0.000": "0", "3600.000": "3600"} {
		if got := Whole(text); got != want {
			t.Errorf("%s: got %s, want %s", text, got, want)
		}
	}
	for _, text := range []string{"", "5", "5.", "5.5", "5.000", "05.0", "5.0s", "1e-1", "1e16", "1e999999999", "5.00000000000000000001"} {
		if got := Whole(text); got != text {
			t.Errorf("%s has become %s", text, got)
		}
	}
}
