// Package cli implements the commands of mortarmq, each in a file of its own.
//
// The exit codes are 0 for done, 2 for wrong usage or input, 3 if no broker was
// reached, 4 if the request was refused, 130 if the command was interrupted,
// and 141 if the reader of its output has gone.
//
// A command prints its results to stdout: as tab-separated fields without a
// header into a file or a pipe, aligned under a header on a terminal, and as
// JSON with --json. Everything else goes to stderr (commands.md, "Command
// line").
package cli

import (
	"context"
	"errors"
	"io"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/client"
)

// Exit codes.
const (
	exitOK          = 0
	exitUsage       = 2
	exitNoBroker    = 3
	exitRefused     = 4
	exitInterrupted = 130 // the code that shells report for SIGINT
	exitReaderGone  = 141 // and for SIGPIPE
)

// Env is the environment in which a command runs.
type Env struct {
	Args   []string
	Stdin  io.Reader
	Stdout io.Writer
	Stderr io.Writer
	Getenv func(string) string

	output watchedWriter // Stdout, for what may be long
}

// call is one call of a command, with its arguments and flags.
type call struct {
	*Env
	command   *command
	columns   []string // of the command's output
	args      []string
	addrs     string
	admin     string
	tokenFile string
	yes       bool // of a destructive command
	tlsFlags  tlsFlags
	json      bool
	values    any // the values of the command's own flags

	ofQueue  bool // --queue stands for a default group
	namedDLQ bool // --named of a dlq command

	credentials credentials // of tokenFile and tlsFlags

	lost atomic.Bool // the client of dial has no connection
}

// Run runs the command and returns its exit code. Any error after an interrupt,
// except wrong usage, is treated as caused by the interrupt.
func (e *Env) Run(ctx context.Context) int {
	err := e.runInterruptibly(ctx)
	if err == nil {
		return exitOK
	}
	var usage usageError
	var noBroker noBrokerError
	code := exitRefused
	switch {
	case errors.Is(err, errReaderGone):
		return exitReaderGone
	case errors.As(err, &usage):
		code = exitUsage
	case ctx.Err() != nil:
		code = exitInterrupted
		if errors.Is(err, context.Canceled) {
			err = errInterrupted
		}
	case errors.As(err, &noBroker), errors.Is(err, client.ErrNoBroker):
		code = exitNoBroker
	}
	e.notef("%s", errorText(err))
	return code
}

// unlessInterrupted calls f, which cannot be interrupted, and returns its
// result. If ctx ends first, it returns errInterrupted and leaves f running.
// That is meant for commands that are about to exit.
func unlessInterrupted[T any](ctx context.Context, f func() (T, error)) (T, error) {
	type outcome struct {
		value T
		err   error
	}
	done := make(chan outcome, 1)
	go func() {
		var o outcome
		o.value, o.err = f()
		done <- o
	}()
	select {
	case o := <-done:
		return o.value, o.err
	case <-ctx.Done():
		var none T
		return none, errInterrupted
	}
}
