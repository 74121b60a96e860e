package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/mortarmq/mortarmq/cmd/internal/terminal"
)

var errNotConfirmed = errors.New("not confirmed: nothing was changed")

// confirm asks before something is destroyed, if a person can read the question
// and answer it. It returns an error unless the command may go on.
func (c *call) confirm(ctx context.Context, format string, args ...any) error {
	if c.yes || !terminal.Is(c.Stdin) || !terminal.Is(c.Stderr) {
		return nil
	}
	fmt.Fprintf(c.Stderr, format+" [y/N] ", args...)
	line, err := unlessInterrupted(ctx, func() (string, error) { return bufio.NewReader(c.Stdin).ReadString('\n') })
	if err != nil {
		fmt.Fprintln(c.Stderr)
	} else if answer := strings.ToLower(strings.TrimSpace(line)); answer == "y" || answer == "yes" {
		c.yes = true // a second try does not ask again
		return nil
	}
	return errNotConfirmed
}
