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

	"github.com/mortarmq/mortarmq/internal/testkit"
	"github.com/mortarmq/mortarmq/internal/testtime"
)

// exec runs a command line with input, and with more arguments that may hold
// spaces. A command that does not end is interrupted.
func (b *broker) exec(input, line string, more ...string) outcome {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	return b.runArgs(ctx, append(strings.Fields(line), more...), strings.NewReader(input), &testkit.Buffer{})
}

// expect is exec for a command with a known exit code and start of its output.
func (b *broker) expect(code int, start, input, line string, more ...string) outcome {
	b.t.Helper()
	o := b.exec(input, line, more...)
	if o.code != code || !strings.HasPrefix(o.out, start) {
		b.t.Fatalf("%s: exit %d: %.300q %s", line, o.code, o.out, o.errs)
	}
	return o
}

// Goal: --until-end waits for a message that failed, and ends at once if
// nothing is left. --max-wait ends a sub that gets nothing.
func TestSubEnds(t *testing.T) {
	t.Parallel()
	b := newBroker(t, nil)
	b.expect(exitOK, "1\t", "a", "pub t")
	b.expect(exitNoBroker, "", "", "sub t --group other --until-end --admin 127.0.0.1:1")
	b.expect(exitOK, "1\n2\n", "", "sub t --group g --until-end --exec", "echo $MORTARMQ_ATTEMPT; [ $MORTARMQ_ATTEMPT = 2 ]")
	for _, flags := range []string{"--until-end", "--max-wait 20ms", "--max-wait 20ms --count 5"} {
		if o := b.expect(exitOK, "", "", "sub t --group g "+flags); o.out != "" {
			t.Errorf("%s: %+v", flags, o)
		}
	}
}

// Goal: --parallel runs so many commands at once for one partition, and no more
// than that for several.
func TestSubParallel(t *testing.T) {
	b := newBroker(t, nil)
	b.expect(exitOK, "3\t", "a\nb\nc\n", "pub t --key k")
	// No command ends before all three have begun.
	b.expect(exitOK, "", "", "sub t --group g --count 3 --parallel 3 --exec",
		"cd '"+t.TempDir()+"' && touch $(cat) && until [ -e a -a -e b -a -e c ]; do sleep 0.01; done")
	b.expect(exitOK, "3\t", "d\ne\nf\n", "pub t --key l")
	b.expect(exitOK, strings.Repeat("()", 6), "", "sub t --group h --count 6 --parallel 1 --exec", "printf '('; sleep 0.01; printf ')'")
}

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
