package cli

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"unicode/utf8"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/textfile"
	"github.com/mortarmq/mortarmq/wire"
)

// pubLines splits the input of pub into messages. Without --text a value keeps
// the bytes of its line, whatever they are, and the first odd line gets a
// warning.
type pubLines struct {
	o       *pubOptions
	scanner *bufio.Scanner
	stderr  io.Writer
	line    []byte // borrowed until the next call of scan
	number  uint64 // of line, from 1

	warned, warnedOfKey bool
	idUsed              bool // a message has had --id
}

func newPubLines(o *pubOptions, in io.Reader, stderr io.Writer) *pubLines {
	// JSON is text in any case.
	if o.text || o.json.used() {
		in = textfile.NewReader(in)
	}
	s := bufio.NewScanner(in)
	lineMax := wire.MaxValueLen + wire.MaxKeyLen + 64
	if o.json.describes {
		lineMax = jsonLineMax
	}
	s.Buffer(make([]byte, 256<<10), lineMax)
	switch {
	case o.size > 0:
		s.Split(splitChunks(o.size))
	case o.text:
		s.Split(splitText())
	default:
		s.Split(splitLines)
	}
	return &pubLines{o: o, scanner: s, stderr: stderr}
}

// scan goes to the next line that is a message. It returns false at the end of
// the input, and after an error, when the last piece may be incomplete.
func (l *pubLines) scan() bool {
	for l.scanner.Scan() && l.scanner.Err() == nil {
		l.number++
		l.line = l.scanner.Bytes()
		// A byte order mark is not part of a key or of JSON. Concatenated files
		// have one in the middle.
		if l.o.text || l.o.separator != "" || l.o.json.used() {
			l.line = bytes.TrimPrefix(l.line, []byte(textfile.BOM))
		}
		if !l.isFiller() {
			l.warnOfQuirk()
			return true
		}
	}
	return false
}

// isFiller reports whether the line is blank and is skipped. Without JSON or a
// key separator, a blank line is a message like any other.
func (l *pubLines) isFiller() bool {
	if len(bytes.TrimSpace(l.line)) > 0 {
		return false
	}
	return l.o.json.used() || !bytes.Contains(l.line, []byte(l.o.separator))
}

func (l *pubLines) warnOfQuirk() {
	// With any other separator an empty key is visible, so it is deliberate.
	if !l.warnedOfKey && l.o.separator == " " && l.line[0] == ' ' {
		l.warnedOfKey = true
		fmt.Fprintf(l.stderr, "mortarmq: warning: line %d begins with a space, which is the key separator, so it has no key\n", l.number)
	}
	if l.warned || l.o.text || l.o.size > 0 || l.o.json.describes {
		return
	}
	quirk := textfile.Quirk(l.line)
	advice := "--text reads the input as text"
	switch {
	case quirk == "", quirk == textfile.NotUTF8 && l.o.json.used(): // that is an error
		return
	case quirk == textfile.NotUTF8:
		advice = "if it is text, convert it with iconv"
	}
	l.warned = true
	fmt.Fprintf(l.stderr, "mortarmq: warning: line %d %s, and is published byte for byte; %s\n", l.number, quirk, advice)
}

// message returns the message of the line.
func (l *pubLines) message() (client.Message, error) {
	o := l.o
	m := o.job
	m.Key, m.Value, m.Headers, m.ID = []byte(o.key), l.line, o.headers, o.id
	if l.idUsed { // it would be dropped as a duplicate of the first
		return m, usagef("line %d: --id is for one message; --id-field gives each line its own", l.number)
	}
	l.idUsed = o.id != ""
	if (o.text || o.json.used()) && !utf8.Valid(l.line) {
		return m, usagef("line %d %s: convert the input with iconv", l.number, textfile.NotUTF8)
	}
	if o.separator != "" {
		key, value, ok := bytes.Cut(m.Value, []byte(o.separator))
		if !ok {
			return m, usagef("line %d has no key separator %q", l.number, o.separator)
		}
		m.Key, m.Value = key, value
	}
	if o.json.used() {
		if err := o.json.parse(&m); err != nil {
			return m, usagef("line %d: %v", l.number, err)
		}
	}
	switch {
	case len(m.Key) > wire.MaxKeyLen:
		return m, usagef("line %d: its key has %d bytes, at most %d are allowed", l.number, len(m.Key), wire.MaxKeyLen)
	case len(m.ID) > wire.MaxMessageIDLen:
		return m, usagef("line %d: its id has %d bytes, at most %d are allowed", l.number, len(m.ID), wire.MaxMessageIDLen)
	case m.Replace && m.Name == "":
		return m, usagef("line %d: it has no name, so it can replace no job", l.number)
	case len(m.Value) > wire.MaxValueLen:
		return m, tooLongError(l.number)
	}
	return m, nil
}

func tooLongError(line uint64) error {
	return usagef("line %d is longer than a message may be (%d bytes)", line, wire.MaxValueLen)
}

// err returns the error that ended the input, or nil at its regular end.
func (l *pubLines) err() error {
	err := l.scanner.Err()
	switch {
	case err == nil, errors.Is(err, errInterrupted):
		return err
	case errors.Is(err, bufio.ErrTooLong):
		return tooLongError(l.number + 1)
	}
	return usagef("reading the input: %v", err)
}
