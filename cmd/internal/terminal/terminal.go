// Package terminal distinguishes a terminal, where a person watches the output,
// from a file or a pipe.
package terminal

import (
	"os"

	"golang.org/x/term"
)

// Is reports whether a reader or a writer is a terminal. /dev/null is none.
func Is(stream any) (is bool) {
	f, ok := stream.(*os.File)
	if !ok {
		return false
	}
	conn, err := f.SyscallConn()
	if err != nil {
		return false
	}
	_ = conn.Control(func(fd uintptr) { is = term.IsTerminal(int(fd)) }) // a closed file is none
	return is
}
