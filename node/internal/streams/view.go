package streams

import "github.com/mortarmq/mortarmq/node/op"

// View reads one stream until the next op. The zero value is an empty stream.
type View struct {
	Bounds
	Birth op.DeliveryID // tells it from an earlier stream of the same job

	job  Job
	rows viewRows
}

// viewRows hides the generic tables from readers (see package table).
type viewRows interface {
	itemAfter(j Job, p Position) Item
	IsVoid(stream Job, span Span) bool
}

// Item is a record of chunks, a reset or a gap.
type Item struct {
	Kind   Kind
	Record op.Sequence // of Chunks
	Span   Span        // of a Reset
	End    Position    // after it
}

// View returns the stream of a job.
func (t *Table) View(j Job) View {
	if s, ok := t.find(j); ok && s.target == j {
		return View{s.Bounds, s.birth, j, t}
	}
	return View{}
}

// ItemAfter returns the item at a position from Trimmed on, and below Last.
func (v *View) ItemAfter(p Position) Item { return v.rows.itemAfter(v.job, p) }

// IsVoid reports whether a reset has voided the span of a kept record.
func (v *View) IsVoid(span Span) bool { return v.rows.IsVoid(v.job, span) }

func (t *Table) itemAfter(j Job, p Position) Item {
	e, _ := t.entries.Get(j.key(p.entry()))
	if p.items() >= e.items {
		p = positionAt(p.entry()+1, 0)
		e, _ = t.entries.Get(j.key(p.entry()))
	}
	return Item{e.kind, e.record(p.items()), e.span, p + 1}
}

// IsVoid reports whether a stream has the reset of a span.
func (t *Table) IsVoid(stream Job, span Span) bool {
	_, ok := t.void.Get(stream.key(uint64(span)))
	return ok
}
