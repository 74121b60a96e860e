package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// Goal: --report writes the run and keeps the exit code. It is refused where
// there is not exactly one run.
func TestReportFlag(t *testing.T) {
	const holds = "mortarmq-plan 2\nend 1s\ntopic t 1\n"
	const breaks = holds + "reach sim.failover\n"
	path := filepath.Join(t.TempDir(), "run.html")
	for _, c := range []struct {
		args []string
		code int
		want string // in the output or the file
	}{
		{[]string{"--replay", write(t, holds), "--report", path, "--report-at", "7ms"}, 0, `"focus":7000000,`},
		{[]string{"--replay", write(t, breaks), "--report", path}, 1, `"verdict":"broke"`},
		{[]string{"--replay", write(t, holds), "--report", t.TempDir()}, 2, "could not be written"},
		{[]string{"--seeds", "1..2", "--report", path}, 2, "--report shows one run"},
		{[]string{"-seed", "1", "--report-at", "1s"}, 2, "needs --report"},
	} {
		code, out := command(t, c.args...)
		html, err := os.ReadFile(path)
		if err != nil || code != c.code || !strings.Contains(out+string(html), c.want) {
			t.Errorf("%v: exit code %d, want %d and %s: %v\n%s", c.args, code, c.code, c.want, err, out)
		}
	}
}
