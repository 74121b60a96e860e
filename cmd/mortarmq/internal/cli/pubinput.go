package cli

import (
	"bufio"
	"bytes"
	"errors"
	"io"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/wire"
)

// scanner returns a scanner that splits the input into messages.
func (o *pubOptions) scanner(in io.Reader) *bufio.Scanner {
	s := bufio.NewScanner(in)
	lineMax := wire.MaxValueLen + wire.MaxKeyLen + 64
	if o.json.describes {
		lineMax = jsonLineMax
	}
	s.Buffer(make([]byte, 256<<10), lineMax)
	if o.size > 0 {
		s.Split(splitChunks(o.size))
	} else {
		s.Split(splitLines)
	}
	return s
}

// checkSize returns an error if a key or a value is too long.
func (o *pubOptions) checkSize(m *client.Message, n *pubCounts) error {
	switch {
	case len(m.Key) > wire.MaxKeyLen:
		return usagef("line %d: its key has %d bytes, at most %d are allowed", n.sent.Load()+1, len(m.Key), wire.MaxKeyLen)
	case len(m.Value) > wire.MaxValueLen:
		return tooLongError(n)
	}
	return nil
}

func tooLongError(n *pubCounts) error {
	return usagef("line %d is longer than a message may be (%d bytes)", n.sent.Load()+1, wire.MaxValueLen)
}

// inputError returns the error that ended the input, or nil at its regular end.
func inputError(s *bufio.Scanner, n *pubCounts) error {
	err := s.Err()
	switch {
	case err == nil, errors.Is(err, errInterrupted):
		return err
	case errors.Is(err, bufio.ErrTooLong):
		return tooLongError(n)
	}
	return usagef("reading the input: %v", err)
}

// splitLines splits at newlines only and keeps carriage returns, so that sub
// prints exactly the bytes that pub has read.
func splitLines(data []byte, atEOF bool) (int, []byte, error) {
	if i := bytes.IndexByte(data, '\n'); i >= 0 {
		return i + 1, data[:i], nil
	}
	if atEOF && len(data) > 0 {
		return len(data), data, nil
	}
	return 0, nil, nil
}

// splitChunks splits into pieces of size bytes. The last one may be shorter.
func splitChunks(size int) bufio.SplitFunc {
	return func(data []byte, atEOF bool) (int, []byte, error) {
		if len(data) >= size {
			return size, data[:size], nil
		}
		if atEOF && len(data) > 0 {
			return len(data), data, nil
		}
		return 0, nil, nil
	}
}
