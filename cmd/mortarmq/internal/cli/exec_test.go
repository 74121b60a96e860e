//go:build linux || darwin

package cli

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/testtime"
)

// Goal: a command that runs longer than the lease runs once for each message,
// and so do short commands that wait behind it. With --no-renew its lease runs
// out.
func TestSubExecRenews(t *testing.T) {
	testtime.Slow(t, "its command outlasts several leases")
	// Not parallel: beside other tests a renewal could miss the short lease.
	// A loaded machine may miss it too, but a fault shows with every lease.
	var err error
	for _, lease := range []time.Duration{500 * time.Millisecond, 2 * time.Second, 5 * time.Second} {
		if err = checkRenewals(t, lease); err == nil {
			return
		}
		t.Logf("with a lease of %v: %v", lease, err)
	}
	t.Error(err)
}

func checkRenewals(t *testing.T, lease time.Duration) error {
	b := newLeaseBroker(t, lease)
	exec := func(more string, command string) (string, int) {
		errs, err := os.CreateTemp(t.TempDir(), "stderr") // a file, because commands that run at the same time share it, as they share a terminal
		if err != nil {
			t.Fatal(err)
		}
		defer errs.Close()
		e := Env{Args: append(strings.Fields("sub orders --group g --count 12 "+more), "--exec", command), Stdin: strings.NewReader(""),
			Stdout: io.Discard, Stderr: errs, Getenv: b.getenv}
		code := e.Run(context.Background())
		out, err := os.ReadFile(errs.Name())
		if err != nil {
			t.Fatal(err)
		}
		return string(out), code
	}
	dir := t.TempDir()
	lines := filepath.Join(dir, "lines")
	var text strings.Builder
	for i := range 12 {
		fmt.Fprintf(&text, "%d\n", i)
	}
	if err := os.WriteFile(lines, []byte(text.String()), 0o600); err != nil {
		t.Fatal(err)
	}
	if out, code := b.run("pub orders --file " + lines); code != exitOK {
		t.Fatal(out)
	}
	runs := filepath.Join(dir, "runs")
	// The first command takes six leases, and the others together take several.
	command := fmt.Sprintf(`v=$(cat); echo "$v" >> %s; case $v in 0) sleep %g;; *) sleep %g;; esac`, runs, 6*lease.Seconds(), lease.Seconds()/5)
	if out, code := exec("", command); code != exitOK {
		t.Fatal(out)
	}
	ran, err := os.ReadFile(runs)
	if err != nil {
		t.Fatal(err)
	}
	if n := strings.Count(string(ran), "\n"); n != 12 {
		return fmt.Errorf("%d runs of 12 messages: %q", n, ran)
	}
	if out, code := b.run("dlq list orders"); code != exitOK || out != "" {
		return fmt.Errorf("dead letters: %s", out)
	}
	if out, code := b.run("pub orders --file " + lines); code != exitOK {
		t.Fatal(out)
	}
	if out, code := exec("--no-renew", command); code != exitOK {
		t.Fatal(out)
	}
	if out, code := b.run("dlq list orders"); code != exitOK || strings.Count(out, "\n") != 1 {
		return fmt.Errorf("%d dead letters, want that of the command which took longer than the lease: %s", strings.Count(out, "\n"), out)
	}
	if out, code := b.run("sub orders --group g --no-renew"); code != exitUsage || !strings.Contains(out, "--exec") {
		t.Errorf("%d %s", code, out)
	}
	return nil
}
