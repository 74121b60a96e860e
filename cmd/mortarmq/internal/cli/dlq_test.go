//go:build linux || darwin

package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// Goal: with --only-failed-group the healthy group skips a redriven message.
// Without it the group gets the message again, and the command warns of that.
func TestRedriveOnlyFailedGroup(t *testing.T) {
	b := newBroker(t, nil)
	run := func(line string, code int) string {
		t.Helper()
		out, got := b.run(line)
		if got != code {
			t.Fatalf("%s: exit %d: %s", line, got, out)
		}
		return out
	}
	run("topics create t --partitions 1 --set delivery_max_attempts=1", exitOK)
	file := filepath.Join(t.TempDir(), "lines")
	if err := os.WriteFile(file, []byte("one\ntwo\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	run("pub t --file "+file, exitOK)
	run("sub t --group healthy --until-end", exitOK)
	run("sub t --group failed --until-end --exec false", exitOK)
	run("dlq redrive t --only-failed-group --to t", exitUsage)
	if out := run("dlq redrive t --limit 1 --only-failed-group", exitOK); strings.Contains(out, "warning") {
		t.Fatal(out)
	}
	if out := run("dlq redrive t", exitOK); !strings.Contains(out, `topic "t" has 2 groups`) {
		t.Fatal(out)
	}
	for group, want := range map[string]string{"healthy": "two\n", "failed": "one\ntwo\n"} {
		if out := run("sub t --until-end --group "+group, exitOK); out != want {
			t.Errorf("group %s gets %q", group, out)
		}
	}
}
