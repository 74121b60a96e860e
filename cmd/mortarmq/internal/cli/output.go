package cli

import (
	"context"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/cmd/internal/terminal"
)

// sayf prints a line on stderr. Names and errors come from clients and brokers,
// so their control characters are escaped.
func (e *Env) sayf(format string, args ...any) {
	fmt.Fprintln(e.Stderr, terminal.Escape(fmt.Sprintf(format, args...)))
}

// notef is sayf with the program's name before each line.
func (e *Env) notef(format string, args ...any) {
	e.sayf("mortarmq: %s", strings.ReplaceAll(fmt.Sprintf(format, args...), "\n", "\nmortarmq: "))
}

// outputTimeout limits how long an interrupted command waits for a write to its
// output, for example to a pipe that nobody reads.
const outputTimeout = time.Second

// watchedWriter tracks whether a write is in progress. A write to a pipe
// cannot be interrupted, so the command is left running when its write blocks.
type watchedWriter struct {
	io.Writer
	writing atomic.Bool
	writes  atomic.Uint64 // so many have begun
}

func (w *watchedWriter) Write(p []byte) (int, error) {
	w.writes.Add(1)
	w.writing.Store(true)
	defer w.writing.Store(false)
	return w.Writer.Write(p)
}

// blocked returns when one write has been under way for outputTimeout after ctx
// has ended, or when done is closed. It reports which of the two it was.
func (w *watchedWriter) blocked(ctx context.Context, done <-chan struct{}) bool {
	select {
	case <-done:
		return false
	case <-ctx.Done():
	}
	for {
		before := w.writes.Load()
		select {
		case <-done:
			return false
		case <-time.After(outputTimeout):
		}
		if w.writing.Load() && w.writes.Load() == before {
			return true
		}
	}
}

// runInterruptibly runs the command. If a write to the output blocks after an
// interrupt, it returns an error and leaves the command running: the program is
// about to exit.
func (e *Env) runInterruptibly(ctx context.Context) error {
	e.output.Writer = e.Stdout
	done := make(chan struct{})
	var err error
	go func() {
		defer close(done)
		err = e.run(ctx)
	}()
	if e.output.blocked(ctx, done) {
		return fmt.Errorf("%w: the output is not read; the last messages may be incomplete in it", errInterrupted)
	}
	return err
}
