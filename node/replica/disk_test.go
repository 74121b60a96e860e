package replica

import (
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/node/op"
)

// logEntry is an entry as a test's log keeps it.
type logEntry struct {
	raw  []byte // header and body
	hash op.Hash
}

func (e *logEntry) entry() op.Entry {
	h, err := op.DecodeHeader(e.raw)
	if err != nil {
		panic(err)
	}
	return op.Entry{Header: h, Raw: e.raw[:op.HeaderSize], Body: e.raw[op.HeaderSize:]}
}

// vote is what SetVote was given.
type vote struct {
	promised op.Epoch
	learner  bool
}

// testLog is a disk with one write in flight. What is in flight when the node
// crashes is lost, or not.
type testLog struct {
	entries  []logEntry // synced
	promised op.Epoch
	learner  bool

	batch    *op.Builder // in flight
	cutTo    op.Number
	cutting  bool
	vote     *vote // in flight
	reading  bool
	readFrom op.Number
	read     []byte    // what the journal had when it was asked
	first    op.Number // the journal begins here

	// hadAsVoter has the entries that were durable when the node became a
	// learner. Its acknowledgements of them may still be on their way.
	hadAsVoter []op.Hash
}

func (l *testLog) CanAppend() bool      { return l.batch == nil && !l.cutting }
func (l *testLog) Append(b *op.Builder) { l.batch = b }
func (l *testLog) Truncate(last op.Number, hash op.Hash) {
	if last > 0 && l.entries[last-1].hash != hash {
		panic("truncated to an entry that is not there")
	}
	l.cutTo, l.cutting = last, true
}
func (l *testLog) SetVote(p op.Epoch, learner bool) {
	if p < l.promised {
		panic("a promise falls")
	}
	l.vote = &vote{p, learner}
}
func (l *testLog) ReadJournal(n op.Number, max int) {
	if l.reading {
		panic("two reads")
	}
	l.readFrom, l.reading, l.read = n, true, nil
	for ; int(n) <= len(l.entries) && len(l.read) < max; n++ {
		l.read = append(l.read, l.entries[n-1].raw...)
	}
}

// prefix returns a copy of the disk with only its first entries.
func (l *testLog) prefix(entries int) *testLog {
	return &testLog{first: l.first, entries: slices.Clone(l.entries[:entries]), promised: l.promised, learner: l.learner}
}

// has reports whether entry p is on the disk.
func (l *testLog) has(p Position) bool {
	return p.Number == 0 || int(p.Number) <= len(l.entries) && l.entries[p.Number-1].hash == p.Hash
}

// write makes the first n entries of the batch durable that is in flight.
func (l *testLog) write(n int) {
	for i := range n {
		e := l.batch.Entry(i)
		if int(e.Header.Number) != len(l.entries)+1 || len(l.entries) > 0 && l.entries[len(l.entries)-1].hash != e.Header.PrevHash {
			panic(fmt.Sprintf("entry %d does not follow entry %d", e.Header.Number, len(l.entries)))
		}
		if e.Header.Epoch > l.promised {
			panic("an entry of an epoch that is not promised")
		}
		l.entries = append(l.entries, logEntry{append([]byte(nil), l.batch.EntryBytes(i)...), e.Hash()})
	}
}

// writeVote makes the pending vote durable.
func (l *testLog) writeVote() {
	if l.vote.learner && !l.learner {
		l.hadAsVoter = append(l.hadAsVoter, l.hashes()...)
	}
	l.promised, l.learner, l.vote = l.vote.promised, l.vote.learner, nil
}

func (l *testLog) hashes() (all []op.Hash) {
	for _, e := range l.entries {
		all = append(all, e.hash)
	}
	return all
}

// end is what a crash does. Of what is in flight the vote is written or not,
// and so is the truncation, or the first entries of the batch.
func (l *testLog) end(vote bool, entries int) {
	if l.vote != nil && vote {
		l.writeVote()
	}
	if l.batch != nil {
		l.write(min(entries, l.batch.Entries()))
	}
	if l.cutting && entries > 0 {
		l.entries = l.entries[:l.cutTo]
	}
	l.batch, l.vote, l.cutting, l.reading = nil, nil, false, false
}
