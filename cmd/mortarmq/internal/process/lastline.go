package process

import (
	"bytes"
	"regexp"
	"slices"
)

// lineEdgeBytes is how much lastLine keeps of each end of a long line, and of
// all lines together.
const lineEdgeBytes = 4096

// controlSequence matches the sequences that set colours and move the cursor.
var controlSequence = regexp.MustCompile(`\x1b\[[0-?]*[ -/]*[@-~]`)

// lastLine keeps the last line that has text. A carriage return or a backspace
// ends a line too: progress bars use them to overwrite what came before.
type lastLine struct {
	complete, current []byte
	// all has the lines with text that were not overwritten, with their
	// indentation. shown is the next one, until its line feed.
	all, shown []byte
}

func (l *lastLine) add(p []byte) {
	for {
		end := bytes.IndexAny(p, "\n\r\b")
		if end < 0 {
			l.extend(p)
			return
		}
		l.extend(p[:end])
		l.endLine()
		if p[end] == '\n' {
			l.feed()
		}
		p = p[end+1:]
	}
}

// extend adds to the current line. A long line loses its middle, because an
// error may begin it, or follow a row of dots.
func (l *lastLine) extend(p []byte) {
	l.current = keepEdges(append(l.current, p...))
}

func keepEdges(text []byte) []byte {
	if n := len(text); n > 2*lineEdgeBytes {
		return slices.Delete(text, lineEdgeBytes, n-lineEdgeBytes)
	}
	return text
}

func (l *lastLine) feed() {
	if len(l.shown) > 0 {
		l.all = keepEdges(append(append(l.all, l.shown...), '\n'))
		l.shown = l.shown[:0]
	}
}

func (l *lastLine) endLine() {
	text := l.current
	if bytes.IndexByte(text, '\x1b') >= 0 {
		text = controlSequence.ReplaceAll(text, nil)
	}
	if trimmed := bytes.TrimSpace(text); len(trimmed) > 0 {
		l.complete = append(l.complete[:0], trimmed...)
		l.shown = append(l.shown[:0], bytes.TrimRight(text, " \t")...)
	}
	l.current = l.current[:0]
}
