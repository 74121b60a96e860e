package admin

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// backwardScan finds dead letters from the newest to the oldest. The node reads
// only forward, so it asks for one window of sequences after the other.
type backwardScan struct {
	*deadLetterScan
	effort
	node  *handler
	found *foundLetters
	// By partition: the sequences from first up to, and without, end are left.
	first, end []uint64
}

// runBackward is run for the newest first. The parameter from, and the next of
// the answer, have for each partition the sequence below which it goes on.
func (s *deadLetterScan) runBackward(ctx context.Context, h *handler, found *foundLetters) (api.Progress, *failure) {
	b := backwardScan{deadLetterScan: s, node: h, found: found, effort: effort{began: time.Now()}}
	if f := b.begin(ctx); f != nil {
		return api.Progress{}, f
	}
	before := b.left()
	for p := range b.end {
		if f := b.scanPartition(ctx, p); f != nil {
			return api.Progress{}, f
		}
	}
	left := b.left()
	return api.Progress{Next: uint64s(b.end), Scanned: before - left, Left: left, Done: left == 0}, nil
}

func (b *backwardScan) begin(ctx context.Context) *failure {
	q := b.page
	q.From, q.Max, q.Values = nil, 1, false
	a, f := b.node.query(ctx, q, queryTimeout)
	if f != nil {
		return f
	}
	for _, d := range a.DeadLetters {
		a.Next[d.Partition] = uint64(d.Record.Sequence)
	}
	b.first = a.Next
	for p, last := range a.Until {
		end := min(last+1, cmp.Or(uint64(b.page.FromOf(uint16(p))), last+1))
		if !b.only.Has(uint16(p)) {
			end = b.first[p]
		}
		b.end = append(b.end, max(end, b.first[p]))
	}
	return nil
}

func (b *backwardScan) left() (n uint64) {
	for p := range b.end {
		n += b.end[p] - b.first[p]
	}
	return n
}

// scanPartition goes on until the partition has had its share of the work, or
// the rest of it is too old for the answer.
func (b *backwardScan) scanPartition(ctx context.Context, p int) *failure {
	share := uint64(max(1, scanRecordsMax/len(b.end)))
	stop := max(b.first[p], b.end[p]-min(b.end[p], share))
	// The first window is small, because without a filter it is enough.
	for size := uint64(b.found.most); b.end[p] > stop && !b.spent(); {
		low := b.end[p] - min(size, b.end[p]-stop)
		q := b.page
		q.From, q.Max = slices.Repeat([]uint64{math.MaxUint64}, len(b.end)), int(b.end[p]-low)
		q.From[p] = low
		a, f := b.node.query(ctx, q, queryTimeout)
		switch {
		case f != nil:
			return f
		case len(a.Next) != len(b.end):
			return newFailure(wire.CodeUnknownTopic, "the topic was replaced: search again")
		case a.Next[p] <= low:
			return newFailure(wire.CodeBackpressure, "the dead letters are still being read from disk: try again")
		case a.Next[p] < b.end[p]: // one answer does not hold the window
			size = min(a.Next[p]-low, (b.end[p]-low+1)/2)
			continue
		}
		b.records += max(1, len(a.DeadLetters))
		b.bytes += a.Bytes
		if !b.take(p, low, a.DeadLetters) {
			break
		}
		size = min(2*size, scanPage)
	}
	return nil
}

// take keeps the newest matches of a window. It reports whether an earlier one
// of the partition may belong into the answer.
func (b *backwardScan) take(p int, low uint64, window []inspect.DeadLetter) (more bool) {
	for i := range slices.Backward(window) {
		if d := &window[i]; uint64(d.Record.Sequence) < b.end[p] && b.selects(d) {
			b.found.add(d)
		}
	}
	b.end[p] = low
	// Within a partition timestamps never fall, so its order stays.
	slices.SortStableFunc(b.found.list, func(x, y foundLetter) int { return cmp.Compare(y.Record.Timestamp, x.Record.Timestamp) })

	// The next request finds the dropped ones again.
	more = true
	for l, ok := b.found.dropOldest(); ok; l, ok = b.found.dropOldest() {
		b.end[l.Partition] = uint64(l.Record.Sequence) + 1
		more = more && int(l.Partition) != p
	}
	return more
}
