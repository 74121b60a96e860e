package process

import (
	"bytes"
	"crypto/rand"
	"io"
	"os"
)

// outputPipe passes a command's output on to a writer, and keeps its last line.
//
// The end of the pipe does not tell when the command has ended, because a
// process that it has left in the background may keep the pipe open. So a mark
// is written behind the command's output.
type outputPipe struct {
	file     *os.File // the command's end
	mark     []byte
	lastLine chan lastLine
}

func newOutputPipe(out io.Writer) (*outputPipe, error) {
	r, w, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	p := &outputPipe{file: w, mark: []byte(rand.Text()), lastLine: make(chan lastLine, 1)}
	go func() {
		defer r.Close()
		p.lastLine <- copyUntil(p.mark, r, out)
		// The rest comes from background processes. The wrapper keeps io.Copy
		// from calling the writer's ReadFrom. That changes a bytes.Buffer even
		// if nothing comes, while the caller may already be reading it.
		_, _ = io.Copy(struct{ io.Writer }{out}, r)
	}()
	return p, nil
}

// close waits until the output of a command that has ended is passed on, and
// returns what is kept of it.
func (p *outputPipe) close() lastLine {
	_, _ = p.file.Write(p.mark) // the other end stays open until it has read this
	p.file.Close()
	return <-p.lastLine
}

// copyUntil copies r to out until it has read the mark, which it leaves out. It
// returns the lines before the mark. Errors of out are ignored, so that the
// command does not block.
func copyUntil(mark []byte, r io.Reader, out io.Writer) lastLine {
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
			last.feed()
			return last
		}
		copy(buffer, data[len(data)-held:])
	}
}
