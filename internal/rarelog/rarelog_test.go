package rarelog

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// Goal: a flood gives a line every 10 s, which counts the rest. The time is
// virtual.
func TestFlood(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		var w Warning
		for range 21 {
			w.Log(slog.New(slog.NewTextHandler(&out, nil)), "wrong")
			time.Sleep(time.Second)
		}
		if strings.Count(out.String(), "msg=wrong") != 3 || strings.Count(out.String(), "skipped_before=9") != 2 {
			t.Fatal(out.String())
		}
	})
}
