package machine

import (
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// A window that shrinks keeps what a client may still repeat: the publishes of
// this period of log time and of the last one, and shrinkKeeps at least.
const (
	shrinkPeriod = op.LogMillis(30_000)
	shrinkKeeps  = 32
	// shrinkMin is the fewest dropped sequences that justify an op.
	shrinkMin = 16
)

// youngCounts count a window's accepts in the period of its last one, and in
// the period before. Only the leader reads them. They are not in checkpoints:
// after a start all sequences count as accepted with the last one.
type youngCounts struct{ this, before uint16 }

// at returns the counts at now, if the last accept was at active.
func (y youngCounts) at(active, now op.LogMillis) youngCounts {
	switch now/shrinkPeriod - active/shrinkPeriod {
	case 0:
		return y
	case 1:
		return youngCounts{before: y.this}
	}
	return youngCounts{}
}

// add counts an accept at now.
func (y *youngCounts) add(active, now op.LogMillis) {
	*y = y.at(active, now)
	y.this = min(y.this+1, wire.DedupWindow)
}

// NextToShrink scans up to most dedup windows, starting at the index place, for
// one whose older runs can be dropped. If it finds one, it fills in the op that
// drops them. It returns the index to continue at: 0 after the last window, and
// while memory is not tight. now is not below the applied log time.
func (v View) NextToShrink(place uint32, most int, now op.LogMillis, o *op.Op) (next uint32, found bool) {
	t := &v.m.dedup
	if v.m.settings.Version < op.VersionFourth || t.runs == 0 || !v.m.dedupIsTight() {
		return 0, false
	}
	end := t.windows.Top()
	for place = max(place, 1); most > 0; most-- {
		if place = t.windows.Next(min(place, end), end); place == end {
			return 0, false
		}
		win := t.windows.At(place)
		place++
		v.m.work.Visit(1)
		young := win.young.at(win.active, now)
		keeps := max(young.this+young.before, shrinkKeeps)
		if v.m.topics.hasWindow(win) && win.head != 0 && win.covered >= keeps+shrinkMin {
			*o = op.NewShrinkWindow(win.topic, win.partition, win.producer, win.last-uint64(keeps))
			return place, true
		}
	}
	return place, false
}

// shrinkWindow drops the lowest sequences of a window. Its last one stays, so a
// repeat of a dropped one is refused, and never taken for new.
func (m *Machine) shrinkWindow(o *op.Op, res *Result) {
	t := &m.dedup
	w := t.index[m.topics.producerKey(o.ProducerID, o.Topic, o.Partition)]
	if pair, _ := m.topics.find(o.Topic); pair == nil || w == 0 {
		res.refuse(wire.CodeSeqExpired, "the producer was already forgotten")
		return
	}
	t.checkpoint.saveWindow(t, w)
	p, win, runs := m.topics.partition(partitionKey{o.Topic, o.Partition}), t.windows.At(w), t.runs
	for win.covered > 1 && win.last-uint64(win.covered) < o.ShrinksUpTo() {
		t.dropOldest(p, win)
		res.Count++
	}
	t.addToShare(win.user, -int64(runs-t.runs)*runCost)
	m.work.Visit(int(res.Count) / runsPerChunk)
}

// mayCover reports whether a window can cover so many sequences in a log of a
// version.
func (w *dedupWindow) mayCover(covered uint64, version uint8) bool {
	whole := min(w.last, wire.DedupWindow)
	return covered > 0 && (covered == whole || covered < whole && version >= op.VersionFourth)
}
