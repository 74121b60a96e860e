//go:build linux || darwin

package cli

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/testkit"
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
