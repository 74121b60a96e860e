package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// openTerminal returns the two ends of a pseudo-terminal.
func openTerminal(t *testing.T) (keyboard, tty *os.File) {
	keyboard, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Skip(err)
	}
	t.Cleanup(func() { keyboard.Close() })
	n, err := unix.IoctlGetUint32(int(keyboard.Fd()), unix.TIOCGPTN)
	if err = errors.Join(err, unix.IoctlSetPointerInt(int(keyboard.Fd()), unix.TIOCSPTLCK, 0)); err != nil {
		t.Fatal(err)
	}
	if tty, err = os.OpenFile(fmt.Sprint("/dev/pts/", n), os.O_RDWR|unix.O_NOCTTY, 0); err != nil {
		t.Skip(err)
	}
	t.Cleanup(func() { tty.Close() })
	return keyboard, tty
}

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
			keyboard, tty := openTerminal(t)
			fmt.Fprint(keyboard, try.typed)
			line := "--addr 127.0.0.1:1 --admin 127.0.0.1:1 " + c.name + " " + validUses[c.name] + " " + try.flag
			e := Env{Args: strings.Fields(line), Stdin: tty, Stdout: tty, Stderr: tty, Getenv: func(string) string { return "" }}
			if code := e.Run(context.Background()); code != try.code {
				t.Errorf("%s, %q: exit %d", line, try.typed, code)
			}
		}
	}
}
