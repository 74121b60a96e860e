package op

import (
	"cmp"
	"encoding/binary"
	"slices"

	"github.com/mortarmq/mortarmq/wire"
)

// Publisher is the digest of the name of the user who has published a job.
type Publisher uint64

const (
	// AnyPublisher means that the publisher was not recorded: the job is older
	// than format version 12, or its broker had no users.
	AnyPublisher Publisher = 0
	// NoPublisher is recorded for the job of a schedule or of an operator.
	NoPublisher Publisher = 1
)

// PublisherNamed returns the Publisher that stands for a user.
func PublisherNamed(user string) Publisher { return Publisher(digest(saltOfUsers, user)) }

// Label says who has published a job, and whose content it is. Since version
// 12.
//
// A job's record has the part of its label that its own key does not tell, in
// an option that is always the first of its headers. Only the leader writes
// that option, after it has checked a publish against the limits. So it takes
// none of the publisher's room, and no client receives it. Its value is the
// publisher (8 bytes) and, if the job has inherited any tags, Own and Root (8
// bytes each). In the record of a hook's job, one more byte follows (AsHook).
type Label struct {
	Publisher Publisher
	OwnerTags
}

// LabelSize is the size of what Label.Append appends.
const LabelSize = 24

const (
	publisherSize = 8
	labelFixed    = wire.HeaderOverhead + 1 // the option without its value
)

// Append appends the encoding of l in ops and checkpoints.
func (l Label) Append(b []byte) []byte {
	be := binary.BigEndian
	return be.AppendUint64(be.AppendUint64(be.AppendUint64(b, uint64(l.Publisher)), uint64(l.Own)), uint64(l.Root))
}

// DecodeLabel reads what Append has written. If b is too short for the tags or
// for the publisher, they are 0.
func DecodeLabel(b []byte) (l Label) {
	be := binary.BigEndian
	if len(b) >= publisherSize {
		l.Publisher = Publisher(be.Uint64(b))
	}
	if len(b) >= LabelSize {
		l.OwnerTags = OwnerTags{OwnerTag(be.Uint64(b[8:])), OwnerTag(be.Uint64(b[16:]))}
	}
	return l
}

// AppendHeaders appends to b the headers h with the label l, which replaces any
// that h has. A zero label takes no bytes.
func (l Label) AppendHeaders(b, h []byte) []byte {
	if l != (Label{}) {
		size := LabelSize
		if l.OwnerTags == (OwnerTags{}) {
			size = publisherSize
		}
		end := len(b) + labelFixed + size
		b = l.Append(append(b, 1, wire.LabelOption, 0, byte(size)))[:end]
	}
	return append(b, WithoutLabel(h)...)
}

// CutLabel splits the headers of a record into the label that is stored there,
// and the headers that were published.
func CutLabel(h []byte) (stored Label, published wire.Headers) {
	published = WithoutLabel(h)
	if len(published) < len(h) {
		stored = DecodeLabel(h[labelFixed : len(h)-len(published)])
	}
	return stored, published
}

// WithoutLabel returns the headers of a record as they were published.
func WithoutLabel(h []byte) wire.Headers {
	if len(h) < labelFixed || h[0] != 1 || h[1] != wire.LabelOption {
		return h
	}
	return h[min(labelFixed+int(h[3]), len(h)):]
}

// AsHook returns a copy of the headers h whose label says that the leader has
// published the job as a hook. Its other headers say that too, but any client
// can set those.
func AsHook(h []byte) []byte {
	published := WithoutLabel(h)
	value := h[min(labelFixed, len(h)-len(published)) : len(h)-len(published)]
	return slices.Concat([]byte{1, wire.LabelOption, 0, byte(len(value) + 1)}, value, []byte{1}, published)
}

// IsHook reports whether the stored headers h come from AsHook.
func IsHook(h []byte) bool { return len(WithoutLabel(h)) < len(h) && h[3]%2 == 1 }

// LabelOf returns the whole label of a message in a topic, given its key and
// its stored headers. A child or a hook stores this label of its parent.
func LabelOf(topic TopicDigest, key, headers []byte) Label {
	l, _ := CutLabel(headers)
	if len(key) > 0 {
		l.Own = TagOf(topic, key, headers)
		l.Root = cmp.Or(l.Root, l.Own)
	} else if l.Own == 0 {
		l.Own = TagOf(topic, key, headers)
	}
	return l
}

// An op stores for each step its Label, and one byte that is 0 or else IfLast -
// Sequence + 1. Zeros at the end are omitted.
const stepLabelSize = LabelSize + 1

// appendLabel stores the label of s, the step that is appended next.
func (o *Op) appendLabel(s *Step) {
	o.labels = append(o.labels, make([]byte, o.Steps()*stepLabelSize-len(o.labels))...)
	ahead := byte(0)
	if s.IfLast != 0 {
		ahead = byte(s.IfLast - s.Sequence + 1)
	}
	o.labels = append(s.Label.Append(o.labels), ahead)
}

func (o *Op) readLabel(step int, s *Step) {
	if step*stepLabelSize >= len(o.labels) {
		return
	}
	b := o.labels[step*stepLabelSize:]
	s.Label = DecodeLabel(b)
	if ahead := b[LabelSize]; ahead != 0 {
		s.IfLast = s.Sequence + Sequence(ahead) - 1
	}
}

func (o *Op) decodeLabels(value []byte) bool {
	o.labels = value
	if o.Kind == KindWorkflow {
		return len(value) == stepLabelSize
	}
	return o.Kind == KindDeal && len(value)%stepLabelSize == 0 && len(value) <= o.Steps()*stepLabelSize
}

// SetSignalled gives a Workflow op with a signal the tags of its job. Apply
// needs them for a job that has never started.
func (o *Op) SetSignalled(tags OwnerTags) {
	if tags != (OwnerTags{}) {
		o.appendLabel(&Step{Label: Label{OwnerTags: tags}})
	}
}

// Signalled returns what SetSignalled has stored, or zero.
func (o *Op) Signalled() OwnerTags { return DecodeLabel(o.labels).OwnerTags }
