// Package multireceive has the frames of a receive that waits on several queues
// (protocol.md, "Several queues"), and the types with which the HTTP port asks
// the Go client for one.
package multireceive

import (
	"bytes"
	"encoding/binary"
	"fmt"

	"github.com/mortarmq/mortarmq/wire"
)

const (
	// Feature is the bit by which a broker says that it serves such receives.
	Feature uint32 = 1 << 30
	// Flag says that a List follows the other fields of a wire.Receive. In any
	// other SUB this bit is wire.FlagSubSettings.
	Flag uint16 = 1 << 1
	// EntriesMax bounds the entries of a List.
	EntriesMax = 128
)

const (
	frameHeadSize  = 5
	listFixedSize  = 2
	entryFixedSize = 8 + 4
	noticeSize     = 10

	noticeKind wire.NoticeKind = 4
)

var be = binary.BigEndian

// Entry is one queue of a List.
type Entry struct {
	Topic []byte
	Group []byte // empty for the topic's default group
	// ID is the receive id that the entry's deliveries keep. A repeat finds
	// them by it, also one that names only this queue.
	ID          uint64
	LeaseMillis uint32 // or wire.LeaseOfGroup
}

// List is the queues of a receive.
//
//	offset  size  field
//	0       1     order: 0 in turns, 1 as listed
//	1       1     count, 1 to EntriesMax
//
// Each entry then has
//
//	0       8     entry_id, not 0
//	8       4     lease_ms
//	12      1+T   topic_len, topic
//	13+T    1+G   group_len, group
type List struct {
	Entries []Entry
	// Strict takes from an entry only if no job of an earlier one may start.
	Strict bool
}

func malformed(format string, args ...any) error {
	return &wire.DecodeError{Code: wire.CodeMalformedPayload, Message: fmt.Sprintf(format, args...)}
}

var (
	errListSize = malformed("the list of a receive does not end with its last entry")
	errOrder    = malformed("the list of a receive has an unknown order")
	errEntryID  = malformed("an entry of a receive has entry_id 0")
	errNotice   = malformed("NOTICE that names an entry does not end with it")
)

// Has reports whether a receive has a List. Such a receive names no topic of
// its own, so a broker that ignores Flag refuses it.
func Has(m *wire.Receive) bool { return m.Flags&Flag != 0 && len(m.Topic)+len(m.Group) == 0 }

// Check returns why a list cannot be sent, or nil. It ignores the ids.
func (l *List) Check() error {
	if len(l.Entries) == 0 || len(l.Entries) > EntriesMax {
		return malformed("a receive takes 1 to %d queues", EntriesMax)
	}
	for i, e := range l.Entries {
		if len(e.Topic) > wire.MaxTopicLen {
			return malformed("the topic of entry %d has more than %d bytes", i, wire.MaxTopicLen)
		}
		if len(e.Group) > 0 {
			if err := wire.CheckGroupName(e.Group); err != nil {
				return err
			}
		}
		for k, earlier := range l.Entries[:i] {
			if bytes.Equal(e.Topic, earlier.Topic) && bytes.Equal(e.Group, earlier.Group) {
				return malformed("the entries %d and %d name the same queue", k, i)
			}
		}
	}
	return nil
}

// Append appends the whole frame of a receive with this list. m has the fields
// that the entries share.
func (l *List) Append(b []byte, m wire.Receive) []byte {
	start := len(b)
	m.Flags |= Flag
	m.Topic, m.Group = nil, nil
	order := byte(0)
	if l.Strict {
		order = 1
	}
	b = append(m.Append(b), order, byte(len(l.Entries)))
	for _, e := range l.Entries {
		b = be.AppendUint64(b, e.ID)
		b = be.AppendUint32(b, e.LeaseMillis)
		b = append(append(b, byte(len(e.Topic))), e.Topic...)
		b = append(append(b, byte(len(e.Group))), e.Group...)
	}
	be.PutUint32(b[start:], uint32(len(b)-start-frameHeadSize+1)) // the length counts the op
	return b
}

// Decode reads the list of a payload that has been decoded into m. The names
// are borrowed from the payload. After an error l is undefined.
func (l *List) Decode(m *wire.Receive, payload []byte) error {
	p := payload[len(m.Append(nil))-frameHeadSize:]
	if len(p) < listFixedSize {
		return errListSize
	}
	if p[0] > 1 {
		return errOrder
	}
	l.Strict, l.Entries = p[0] == 1, make([]Entry, p[1])
	p = p[listFixedSize:]
	for i := range l.Entries {
		if len(p) < entryFixedSize {
			return errListSize
		}
		e := &l.Entries[i]
		e.ID, e.LeaseMillis = be.Uint64(p), be.Uint32(p[8:])
		if e.ID == 0 {
			return errEntryID
		}
		p = p[entryFixedSize:]
		for _, name := range [...]*[]byte{&e.Topic, &e.Group} {
			if len(p) == 0 || int(p[0]) >= len(p) {
				return errListSize
			}
			end := 1 + int(p[0])
			*name, p = p[1:end:end], p[end:]
		}
	}
	if len(p) > 0 {
		return errListSize
	}
	return l.Check()
}

// Notice is the NOTICE that says which entry of a receive the following MSGs,
// or the following refusal, belong to. It needs no CONTROL_ACK.
//
//	offset  size  field
//	0       8     receive_id
//	8       1     kind: 4
//	9       1     entry, from 0
type Notice struct {
	ID    uint64
	Entry uint8
}

// IsNotice reports whether the payload of a NOTICE is that of a Notice.
func IsNotice(p []byte) bool { return len(p) > 8 && wire.NoticeKind(p[8]) == noticeKind }

// Decode reads a payload.
func (m *Notice) Decode(p []byte) error {
	if len(p) != noticeSize || !IsNotice(p) {
		return errNotice
	}
	m.ID, m.Entry = be.Uint64(p), p[9]
	return nil
}

// Append appends the whole frame.
func (m Notice) Append(b []byte) []byte {
	b = append(be.AppendUint32(b, noticeSize+1), byte(wire.OpNotice))
	return append(be.AppendUint64(b, m.ID), byte(noticeKind), m.Entry)
}

// Call is a List that the Go client is asked to receive from. The client fills
// in the other fields before it reports a success.
type Call struct {
	List
	Served  int // the entry that the jobs are from, if there are any
	Refused []Refusal
}

// Refusal is why the broker did not serve an entry of a Call.
type Refusal struct {
	Entry   int
	Code    wire.Code
	Message string
}

// CallKey is the key of a *Call in the context of Client.Receive or
// Client.AckAndReceive. The call replaces their topic, group and lease.
type CallKey struct{}
