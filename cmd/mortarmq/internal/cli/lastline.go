package cli

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"io"
	"os"
	"os/exec"

	"github.com/mortarmq/mortarmq/wire"
)

// lastLine keeps the beginning of the last line that is not blank.
type lastLine struct{ complete, current []byte }

func (l *lastLine) add(p []byte) {
	for piece := range bytes.Lines(p) {
		room := wire.MaxNackText - len(l.current)
		l.current = append(l.current, piece[:min(len(piece), room)]...)
		if piece[len(piece)-1] == '\n' {
			l.endLine()
		}
	}
}

func (l *lastLine) endLine() {
	if text := bytes.TrimSpace(l.current); len(text) > 0 {
		l.complete = append(l.complete[:0], text...)
	}
	l.current = l.current[:0]
}

// runKeepingLastLine runs cmd and passes its standard error on. It also returns
// the last line of that.
//
// The end of the pipe does not tell when the command has ended, because a
// process that it has left in the background may keep the pipe open. So a mark
// is written behind the command's output.
func runKeepingLastLine(cmd *exec.Cmd, stderr io.Writer) (string, error) {
	r, w, err := os.Pipe()
	if err != nil {
		return "", fmt.Errorf("no pipe for the command: %w", err)
	}
	mark, line := []byte(rand.Text()), make(chan string, 1)
	go func() {
		defer r.Close()
		line <- copyUntil(mark, r, stderr)
		_, _ = io.Copy(stderr, r) // what the background writes
	}()
	cmd.Stderr = w
	err = cmd.Run()
	_, _ = w.Write(mark) // it is read
	w.Close()
	return <-line, err
}

// copyUntil copies r to out until it has read the mark, which it leaves out. It
// returns the last line before the mark. Errors of out are ignored, so that the
// command does not block.
func copyUntil(mark []byte, r io.Reader, out io.Writer) string {
	var last lastLine
	buffer, held := make([]byte, 8<<10), 0
	for {
		n, err := r.Read(buffer[held:])
		data := buffer[:held+n]
		before, after, found := bytes.Cut(data, mark)
		// The mark is written at once, so only a full buffer can cut it.
		held = 0
		if !found && len(data) == len(buffer) {
			held = len(mark) - 1
			before = data[:len(data)-held]
		}
		last.add(before)
		for _, p := range [][]byte{before, after} {
			if len(p) > 0 {
				_, _ = out.Write(p)
			}
		}
		if found || err != nil {
			last.endLine()
			return string(last.complete)
		}
		copy(buffer, data[len(data)-held:])
	}
}
