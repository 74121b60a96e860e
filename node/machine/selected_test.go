package machine

import (
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// withLetters returns a log whose topic 1 has n dead letters in its dead-letter
// topic.
func withLetters(t *testing.T, n op.Sequence) *log {
	l := newLog(t, op.Settings{})
	pair, _ := l.m.topics.find(l.topic("t", 1))
	l.m.partitionForAppend(pair, 1, partitionKey{2, 0}).last = n
	return l
}

// Goal: under redrives and purges in any order, each dead letter has the state
// and is counted as in a naive model, also after a checkpoint is loaded.
func TestSelectedModel(t *testing.T) {
	rapid.Check(t, func(r *rapid.T) {
		l, model := withLetters(t, 24), slices.Repeat([]DeadLetterState{DeadLetterLive}, 24)
		counts, trimmed := map[DeadLetterState]uint64{}, 0
		for range 30 {
			s := rapid.IntRange(1, len(model)).Draw(r, "sequence")
			o, from, state := op.Op{Kind: op.KindPurge, Cause: op.CauseSelected, Topic: 2, Sequence: op.Sequence(s)}, s-1, DeadLetterPurged
			switch kind := rapid.IntRange(0, 9).Draw(r, "kind"); {
			case kind == 9:
				o.Cause, from = 0, 0
			case kind%2 == 0:
				o.Kind, state = op.KindRedrive, DeadLetterRedriven
			}
			purged := counts[DeadLetterPurged] + l.do(o).Count
			if o.Cause == 0 { // retention takes some of what was purged
				trimmed = max(trimmed, rapid.IntRange(0, s).Draw(r, "trim"))
				l.must(op.Op{Kind: op.KindTrim, Topic: 2, Sequence: op.Sequence(trimmed)})
			}
			for i := from; i < s; i++ {
				if model[i] == DeadLetterLive {
					model[i] = state
					counts[state]++
				}
			}
			l.m.BeginCheckpoint()
			log, _ := l.m.NextCheckpointPiece(PieceLog, nil, 1<<20)
			cursor, _ := l.m.NextCheckpointPiece(PieceCursor, nil, 1<<20)
			loaded, err := loadAll(l.m.EncodeMetadata(nil), log, cursor)
			if err != nil {
				r.Fatal(err)
			}
			for _, v := range []View{l.v, loaded.View()} {
				p, _ := v.Partition(2, 0)
				if p.Purged != purged || purged != counts[DeadLetterPurged] || p.Redriven != counts[DeadLetterRedriven] || uint64(v.LastSeq(1, 0)) != p.Redriven {
					r.Fatalf("%+v and %d purged, want %v", p, purged, counts)
				}
				for i, want := range model {
					if i < trimmed {
						want = DeadLetterNone
					}
					if got := v.DeadLetter(2, 0, op.Sequence(i+1)); got != want {
						r.Fatalf("dead letter %d is %v, want %v", i+1, got, want)
					}
				}
			}
		}
	})
}

// Goal: selections make a bounded number of ranges. At the bound, a neighbour
// of a range is still taken, and so is an op without a selection. Retention
// makes room again.
func TestSelectedRangesMax(t *testing.T) {
	for _, kind := range []op.Kind{op.KindRedrive, op.KindPurge} {
		l := withLetters(t, 3*selectedRangesMax)
		o := op.Op{Kind: kind, Cause: op.CauseSelected, Topic: 2}
		for range selectedRangesMax {
			o.Sequence += 2
			l.must(o)
		}
		o.Sequence += 2
		l.refused(wire.CodeQuotaExceeded, o)
		o.Sequence--
		l.must(o)
		o.Cause, o.Sequence = 0, o.Sequence+5
		l.must(o)
		if len(l.m.topics.purgedAhead) > 0 {
			t.Error("a purge of all has left ranges")
		}
		l.must(op.Op{Kind: op.KindTrim, Topic: 2, Sequence: 100})
		o.Cause, o.Sequence = op.CauseSelected, o.Sequence+5
		l.must(o)
	}
}
