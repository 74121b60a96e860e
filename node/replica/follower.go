package replica

import (
	"errors"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/op"
)

// ErrDivergent is the error for a leader whose log differs from this one at or
// below a committed entry (cluster.md, "Degradation").
var ErrDivergent = errors.New("replica: the leader's log differs from this one in a committed entry")

// onAppend takes the leader's entries, as far as they continue this log.
func (r *Replica) onAppend(now clock.Instant, m *Message) error {
	if r.owner(m.Epoch) != m.From {
		return ErrMessage
	}
	if m.Epoch < r.promised {
		// A promise that is not durable yet deposes nobody: a vote follows it,
		// or it never completes.
		if !r.promising() {
			r.answer0(m.From)
		}
		return nil
	}
	follows := r.leader == m.From && m.Epoch == r.promised
	if !follows && !r.mayFollow(now, m) {
		return nil // it goes on asking the others
	}
	if m.Epoch > r.promised || r.role != roleFollower {
		if m.Epoch == r.promised && r.Leads() {
			return ErrMessage
		}
		r.becomeFollower(now)
	}
	if m.Epoch > r.promised {
		r.promise(m.Epoch)
	}
	if r.leader != m.From {
		r.leader, r.target = m.From, m.Last.Number
		r.heard, r.answeredAt, r.followed = now, now, m.Epoch
	}
	r.everywhere = m.Everywhere
	r.hearLeader(now)
	if m.Learner && !r.learner {
		r.config.Coverage.Reach("replica.made_learner")
		r.learner, r.target = true, m.Last.Number
		r.awaitLeader(now)
		r.log.SetVote(r.promised, true)
	}
	if !r.saved() || r.cutting {
		r.showLife(now)
		return nil // the leader hears when this is over
	}
	gap, err := r.take(m)
	if err != nil {
		return err
	}
	r.restarted = r.restarted && r.matched < r.target
	if !r.cutting && (gap || r.flushed == r.last.Number) || len(m.Entries) == 0 {
		r.answer(gap || m.Yes) // otherwise the flush does
	}
	r.showLife(now)
	return nil
}

// take adds the entries of m that this log lacks. It reports a gap if they do
// not continue this log, or if some of this log has to be cut off first.
func (r *Replica) take(m *Message) (gap bool, err error) {
	prev := m.Prev
	switch {
	case m.Last.Number < r.applied.Number && m.Epoch > r.appliedHeader.Epoch:
		return false, ErrDivergent // a leader has all that earlier epochs committed
	case prev.Number > r.last.Number:
		return true, nil
	case prev.Number >= r.applied.Number && r.hashAt(prev.Number) != prev.Hash:
		if prev.Number == r.applied.Number {
			return false, ErrDivergent
		}
		return true, nil
	}
	for _, data := range m.Entries {
		for len(data) > 0 {
			var e op.Entry
			if e, data, err = r.checkEntry(data, prev, m.Epoch); err != nil {
				return false, err
			}
			hash := e.Hash()
			n := e.Header.Number
			switch {
			case n < r.applied.Number:
			case n <= r.last.Number && r.hashAt(n) == hash:
			case n <= r.commit:
				return false, ErrDivergent
			case n <= r.matched: // no leader changes its own log
				return false, ErrMessage
			case n <= r.last.Number:
				r.cut(prev)
				return true, nil
			case e.Header.Epoch < r.lastHeader.Epoch || e.Header.LogTime < r.lastHeader.LogTime || r.window.bytes > r.limits.received:
				return false, ErrMessage
			default:
				r.window.addRaw(&e, r.submitted, r.limits.batch)
				r.last, r.lastHeader = Position{n, hash}, e.Header
			}
			prev = Position{n, hash}
		}
	}
	if prev.Number >= r.applied.Number {
		r.matched = max(r.matched, prev.Number)
	}
	r.told = max(r.told, min(m.Commit.Number, r.matched))
	r.commit = max(r.commit, min(r.told, r.flushed))
	return false, nil
}

// checkEntry reads the first entry of data, which must follow prev. It returns
// what comes after it.
func (r *Replica) checkEntry(data []byte, prev Position, epoch op.Epoch) (e op.Entry, rest []byte, err error) {
	h, err := op.DecodeHeader(data)
	if err != nil {
		return e, nil, err
	}
	end := op.HeaderSize + int(h.BodyLen)
	if end > len(data) || h.Number != prev.Number+1 || h.PrevHash != prev.Hash || h.Epoch > epoch {
		return e, nil, ErrMessage
	}
	e = op.Entry{Header: h, Raw: data[:op.HeaderSize], Body: data[op.HeaderSize:end]}
	if !h.CheckBody(e.Body) {
		return e, nil, ErrMessage
	}
	return e, data[end:], e.Each(&r.check, func(int) error { return nil })
}

// cut makes p the last entry. What is above it was never committed. finishCut
// follows when no write is in flight.
func (r *Replica) cut(p Position) {
	r.config.Coverage.Reach("replica.truncated")
	if p.Number == r.applied.Number {
		r.lastHeader = r.appliedHeader
	} else {
		r.lastHeader = r.window.entry(p.Number).Header
	}
	r.last, r.cutting = p, true
}

// finishCut drops the entries above last from memory and from the Log.
func (r *Replica) finishCut() {
	r.window.cut(r.last.Number)
	if r.submitted <= r.last.Number {
		r.cutting = false
		r.answer(true)
		return
	}
	r.truncate = true
	r.log.Truncate(r.last.Number, r.last.Hash)
}

// OnTruncated is called when Truncate is durable.
func (r *Replica) OnTruncated() {
	r.submitted, r.flushed = r.last.Number, min(r.flushed, r.last.Number)
	r.cutting, r.truncate = false, false
	r.answer(true)
}

// follow goes on when entries are synced: they may be committed, and the leader
// waits for the answer.
func (r *Replica) follow(now clock.Instant) {
	r.commit = max(r.commit, min(r.told, r.flushed))
	if r.learner {
		r.becomeVoter(now)
	}
	if !r.cutting {
		r.answer(false)
	}
}

// becomeVoter ends a learner's apprenticeship (cluster.md, "Learners").
func (r *Replica) becomeVoter(now clock.Instant) {
	if r.leader == nobody || min(r.flushed, r.matched) < r.target {
		return
	}
	for i := range r.config.Nodes {
		if p := &r.peers[i]; i != r.config.Self && (!p.met || p.promised > r.promised) {
			return
		}
	}
	r.config.Coverage.Reach("replica.learner_votes")
	r.learner = false
	r.awaitLeader(now)
	r.log.SetVote(r.promised, false)
}

// answer tells the leader how far this log goes. gap asks for entries from
// there on.
func (r *Replica) answer(gap bool) {
	if r.leader == nobody || r.leader == r.config.Self || !r.saved() {
		return // OnVoteDurable answers
	}
	n := max(min(r.flushed, r.matched, r.last.Number), r.applied.Number)
	r.send(r.leader, Message{Kind: KindAppended, Yes: gap, Prev: Position{n, r.hashAt(n)}, Commit: r.applied})
	r.answered = true
}

// answer0 tells the leader of an older epoch that it is deposed.
func (r *Replica) answer0(to int) { r.send(to, Message{Kind: KindAppended}) }
