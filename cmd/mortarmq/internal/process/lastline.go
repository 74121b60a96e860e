package process

import (
	"bytes"
	"regexp"
	"slices"
)

// lineEdgeBytes is how much lastLine keeps of each end of a long line.
const lineEdgeBytes = 512

// controlSequence matches the sequences that set colours and move the cursor.
var controlSequence = regexp.MustCompile(`\x1b\[[0-?]*[ -/]*[@-~]`)

// lastLine keeps the last line that has text. A carriage return or a backspace
// ends a line too: progress bars use them to overwrite what came before.
type lastLine struct{ complete, current []byte }

func (l *lastLine) add(p []byte) {
	for {
		end := bytes.IndexAny(p, "\n\r\b")
		if end < 0 {
			l.extend(p)
			return
		}
		l.extend(p[:end])
		l.endLine()
		p = p[end+1:]
	}
}

// extend adds to the current line. A long line loses its middle, because an
// error may begin it, or follow a row of dots.
func (l *lastLine) extend(p []byte) {
	l.current = append(l.current, p...)
	if n := len(l.current); n > 2*lineEdgeBytes {
		l.current = slices.Delete(l.current, lineEdgeBytes, n-lineEdgeBytes)
	}
}

func (l *lastLine) endLine() {
	text := l.current
	if bytes.IndexByte(text, '\x1b') >= 0 {
		text = controlSequence.ReplaceAll(text, nil)
	}
	if text = bytes.TrimSpace(text); len(text) > 0 {
		l.complete = append(l.complete[:0], text...)
	}
	l.current = l.current[:0]
}
