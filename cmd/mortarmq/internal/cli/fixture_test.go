package cli

import (
	"bytes"
	"context"
	"io"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit"
)

// broker is the broker that commands run against: one in this process, or
// something that takes its place.
type broker struct {
	t     *testing.T
	addr  string
	admin string
	dir   string
	env   map[string]string
	stop  func() // may be called several times
}

func (b *broker) getenv(name string) string { return b.env[name] }

// run runs a command without input. It returns what the command wrote to
// stdout, followed by what it wrote to stderr, and its exit code.
func (b *broker) run(line string) (string, int) {
	o := b.runWith(context.Background(), line, strings.NewReader(""), &bytes.Buffer{})
	return o.out + o.errs, o.code
}

// outcome is the output and the exit code of a command.
type outcome struct {
	out, errs string
	code      int
}

// buffer is the output of a command.
type buffer interface {
	io.Writer
	String() string
}

// runWith runs a command with the given input and output.
func (b *broker) runWith(ctx context.Context, line string, in io.Reader, out buffer) outcome {
	return b.runArgs(ctx, strings.Fields(line), in, out)
}

// runArgs is runWith for arguments that may contain spaces.
func (b *broker) runArgs(ctx context.Context, args []string, in io.Reader, out buffer) outcome {
	var errs testkit.Buffer // the client library writes too, from its own goroutine
	e := Env{Args: args, Stdin: in, Stdout: out, Stderr: &errs, Getenv: b.getenv}
	code := e.Run(ctx)
	return outcome{out.String(), errs.String(), code}
}

// cancelingBuffer interrupts the command at its first write.
type cancelingBuffer struct {
	testkit.Buffer
	cancel context.CancelFunc
}

func (b *cancelingBuffer) Write(p []byte) (int, error) {
	b.cancel()
	return b.Buffer.Write(p)
}
