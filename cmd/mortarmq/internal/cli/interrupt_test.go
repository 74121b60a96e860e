//go:build linux || darwin

package cli

import (
	"bytes"
	"context"
	"encoding/binary"
	"io"
	stdnet "net"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/internal/testtime"
	"github.com/mortarmq/mortarmq/wire"
)

// runInterrupted runs a command and interrupts it when feed has returned. feed
// writes the command's input, which stays open. runInterrupted waits until the
// command has ended.
func (b *broker) runInterrupted(line string, feed func(io.Writer)) outcome {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	in, typed := io.Pipe()
	defer typed.Close()
	go func() {
		feed(typed)
		cancel()
	}()
	return b.runWith(ctx, line, in, &bytes.Buffer{})
}

// awaitStored waits until the topic holds n messages.
func (b *broker) awaitStored(topic string, n int) {
	for {
		if out, _ := b.run("tail " + topic + " --from earliest --follow=false"); strings.Count(out, "\n") == n {
			return
		}
	}
}

// silentAfter returns the address of a proxy before the broker. It forwards
// answers until the first OK to a request with op. From then on the broker
// seems to hang.
func (b *broker) silentAfter(op wire.Op) string {
	l, err := stdnet.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		b.t.Fatal(err)
	}
	var all sync.WaitGroup
	b.t.Cleanup(func() { l.Close(); all.Wait() })
	all.Go(func() {
		for {
			here, err := l.Accept()
			if err != nil {
				return
			}
			there, err := stdnet.Dial("tcp", b.addr)
			if err != nil {
				here.Close()
				return
			}
			all.Go(func() { _, _ = io.Copy(there, here); there.Close() })
			all.Go(func() { forwardUntil(op, here, there); here.Close() })
		}
	})
	return l.Addr().String()
}

func forwardUntil(op wire.Op, to io.Writer, from io.Reader) {
	var r wire.FrameReader
	part := make([]byte, 4096)
	for {
		n, err := from.Read(part)
		if err != nil {
			return
		}
		r.Feed(part[:n])
		for {
			f, ok, err := r.Next()
			if err != nil || !ok {
				break
			}
			var answer wire.OK
			if f.Op == wire.OpOK && answer.Decode(f.Payload) == nil && answer.RequestOp == op {
				_, _ = io.Copy(io.Discard, from)
				return
			}
			if _, err := to.Write(append(append(binary.BigEndian.AppendUint32(nil, uint32(1+len(f.Payload))), byte(f.Op)), f.Payload...)); err != nil {
				return
			}
		}
	}
}

// Goal: an interrupted pub ends with its summary and 130 while its input is
// open or silent, while there is no broker, and while answers are outstanding.
// A message without an acknowledgement counts as failed. An incomplete line is
// not published.
func TestPubInterrupted(t *testing.T) {
	t.Parallel()
	b := newBroker(t, nil)
	for _, c := range []struct {
		line   string
		feed   func(io.Writer)
		counts string
		text   string
	}{
		{"pub silent", func(io.Writer) {}, "0\t0\t0\t0\t", "mortarmq: interrupted\n"},
		{"pub open", func(w io.Writer) { _, _ = io.WriteString(w, "a\nb\nc\nhal"); b.awaitStored("open", 3) }, "3\t3\t0\t0\t", "mortarmq: interrupted\n"},
		{"pub none --addr 127.0.0.1:1", func(io.Writer) {}, "0\t0\t0\t0\t", "mortarmq: interrupted\n"},
		{"pub deaf --addr " + b.silentAfter(wire.OpPub), func(w io.Writer) { _, _ = io.WriteString(w, "a\nb\nc\n"); b.awaitStored("deaf", 3) },
			"3\t0\t0\t3\t", "mortarmq: interrupted: 3 messages were not acknowledged; the broker may have stored some of them\n"},
	} {
		e := b.runInterrupted(c.line, c.feed)
		if e.code != exitInterrupted || !strings.HasPrefix(e.out, c.counts) || !strings.HasSuffix(e.errs, c.text) {
			t.Errorf("%s: exit %d: %q %q", c.line, e.code, e.out, e.errs)
		}
	}
	if out, _ := b.run("tail open --from earliest --follow=false"); strings.Contains(out, "hal") {
		t.Errorf("half a line was published: %q", out)
	}
}

// Goal: a command can be interrupted while it opens a pipe without a writer
// instead of a file.
func TestPipesInterrupted(t *testing.T) {
	b := newBroker(t, nil)
	pipe := filepath.Join(t.TempDir(), "pipe")
	if err := unix.Mkfifo(pipe, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, line := range []string{"pub orders --file " + pipe, "topics create x --token-file " + pipe, "dlq purge x --token-file " + pipe} {
		ctx, cancel := context.WithCancel(context.Background())
		cancel()
		if e := b.runWith(ctx, line, nil, &bytes.Buffer{}); e.code != exitInterrupted || e.errs != "mortarmq: interrupted\n" {
			t.Errorf("%s: %+v", line, e)
		}
	}
}

// Goal: if an interrupt ends sub or tail before the requested count, the exit
// code is 130 and the text says how many messages there were, even if the
// broker does not answer the ACKs. Without a count the exit code is 0.
func TestCountCutShort(t *testing.T) {
	t.Parallel()
	b := newMemoryBroker(t)
	b.makeDeadLetters("orders", "g", "one")
	for _, c := range []struct {
		line, text string
		code       int
	}{
		{"sub orders --group h --count 2", "mortarmq: interrupted after 1 of 2 messages\n", exitInterrupted},
		{"sub orders --group i", "", exitOK},
		{"sub orders --group j --count 1", "", exitOK},
		{"sub orders --group k --count 2 --addr " + b.silentAfter(wire.OpAck),
			"mortarmq: interrupted: the broker does not answer, so the last acknowledged messages may be delivered again\n", exitInterrupted},
		{"tail orders --from earliest --count 2", "mortarmq: interrupted after 1 of 2 messages\n", exitInterrupted},
		{"tail orders --from earliest", "", exitOK},
		{"tail orders --from earliest --count 1", "", exitOK},
	} {
		ctx, cancel := context.WithCancel(context.Background())
		e := b.runWith(ctx, c.line, nil, &cancelingBuffer{cancel: cancel})
		if e.code != c.code || e.out != "one\n" || e.errs != c.text {
			t.Errorf("%s: exit %d: %q %q", c.line, e.code, e.out, e.errs)
		}
		cancel()
	}
}

// blockedBuffer is an output that nobody reads. It interrupts the command at
// its first write, which does not return until release is closed.
type blockedBuffer struct {
	cancelingBuffer
	release chan struct{}
}

func (b *blockedBuffer) Write(p []byte) (int, error) {
	b.cancel()
	<-b.release
	return 0, io.ErrClosedPipe
}

// Goal: an interrupted command ends with 130 also if nobody reads its output.
func TestBlockedOutput(t *testing.T) {
	testtime.Waits(t)
	t.Parallel()
	b := newBroker(t, nil)
	b.makeDeadLetters("orders", "g", "one")
	for _, line := range []string{"sub orders --group h", "tail orders --from earliest", "topics list", "topics list --json"} {
		ctx, cancel := context.WithCancel(context.Background())
		out := &blockedBuffer{cancelingBuffer{cancel: cancel}, make(chan struct{})}
		if e := b.runWith(ctx, line, nil, out); e.code != exitInterrupted || !strings.Contains(e.errs, "output is not read") {
			t.Errorf("%s: exit %d: %q", line, e.code, e.errs)
		}
		close(out.release)
	}
}

// Goal: an error in the input of pub is wrong usage. The text names the line,
// and the lines before it are published.
func TestPubInput(t *testing.T) {
	b := newBroker(t, nil)
	for _, c := range []struct{ args, in, counts, text string }{
		{"--key-separator :", "k:v\nno separator\nk:v\n", "1\t1\t0\t0\t", `line 2 has no key separator ":"`},
		{"--key-separator :", strings.Repeat("k", 256) + ":v\n", "0\t0\t0\t0\t", "line 1: its key has 256 bytes, at most 255 are allowed"},
		{"", "a\n" + strings.Repeat("v", wire.MaxValueLen+1) + "\n", "1\t1\t0\t0\t", "line 2 is longer than a message may be (16776192 bytes)"},
		{"--file " + t.TempDir(), "", "0\t0\t0\t0\t", "reading the input: "},
	} {
		e := b.runWith(context.Background(), "pub orders "+c.args, strings.NewReader(c.in), &bytes.Buffer{})
		if e.code != exitUsage || !strings.HasPrefix(e.out, c.counts) || !strings.Contains(e.errs, c.text) {
			t.Errorf("%s: exit %d: %q %q", c.args, e.code, e.out, e.errs)
		}
	}
}
