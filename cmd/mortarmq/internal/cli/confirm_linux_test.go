package cli

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/testkit"
)

// Goal: on a terminal, a destructive command turns to the broker only after a
// yes or with --yes. There is no broker, so the exit code tells.
func TestConfirm(t *testing.T) {
	defer func(d time.Duration) { dialTimeout = d }(dialTimeout)
	dialTimeout = time.Millisecond
	for _, c := range commands() {
		if !c.destructive {
			continue
		}
		for _, try := range []struct {
			flag, typed string
			code        int
		}{{"", "\n", exitRefused}, {"", "no\n", exitRefused}, {"", "\x04", exitRefused}, {"", "Y\n", exitNoBroker}, {"--yes", "no\n", exitNoBroker}} {
			keyboard, tty := testkit.Terminal(t)
			fmt.Fprint(keyboard, try.typed)
			line := "--addr 127.0.0.1:1 --admin 127.0.0.1:1 " + c.name + " " + validUses[c.name] + " " + try.flag
			e := Env{Args: strings.Fields(line), Stdin: tty, Stdout: tty, Stderr: tty, Getenv: func(string) string { return "" }}
			if code := e.Run(context.Background()); code != try.code {
				t.Errorf("%s, %q: exit %d", line, try.typed, code)
			}
		}
	}
}
