package cli

import (
	"bufio"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit"
)

// Goal: the escapes in a chunk do not reach a terminal, even if one is split
// between two chunks.
func TestJobsFollowOnTerminal(t *testing.T) {
	b, ids := startWithChunks(t, `"a\u001b"`, `"[2J"`, "[\"\u009b\u202e\"]")
	for _, flag := range []string{"", "--json"} {
		screen, tty := testkit.Terminal(t)
		e := Env{Args: strings.Fields("jobs follow q " + ids[0] + " " + flag), Stdin: tty, Stdout: tty, Stderr: tty}
		e.Getenv = func(name string) string { return b.env[name] }
		if code := e.Run(t.Context()); code != exitOK {
			t.Fatal("exit", code)
		}
		got, err := bufio.NewReader(screen).ReadString(']')
		if err != nil || strings.ContainsAny(got, "\x1b\u009b\u202e") || !strings.Contains(got, `\u202e`) {
			t.Errorf("%s: %q, %v", flag, got, err)
		}
	}
}
