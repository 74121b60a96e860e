package cli

import (
	"errors"
	"fmt"
	"strings"
)

// usageError means wrong usage or wrong input. The exit code is 2.
type usageError struct{ text string }

func (e usageError) Error() string { return e.text }

func usagef(format string, args ...any) error { return usageError{fmt.Sprintf(format, args...)} }

// errInterrupted is the error of a command that was ended by a signal.
var errInterrupted = errors.New("interrupted")

// errReaderGone ends a sub whose output is a pipe that was closed, as by head.
// Like other tools of a pipeline, it then says nothing.
var errReaderGone = errors.New("the output is closed")

// noBrokerError means that no broker was reached. The exit code is 3.
type noBrokerError struct{ err error }

func (e noBrokerError) Error() string { return e.err.Error() }

func (e noBrokerError) Unwrap() error { return e.err }

// errorText returns the text of an error without the prefixes of the client
// library.
func errorText(err error) string {
	text := strings.TrimPrefix(err.Error(), "mortarmq: ")
	return strings.NewReplacer(": mortarmq: ", ": ", "\nmortarmq: ", "\n").Replace(text)
}

// errNoToken means that the broker requires a token and the command has none.
var errNoToken = errors.New("AUTH_FAILED: the broker requires a token: set --token-file or MORTARMQ_TOKEN_FILE")
