package replica

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/op"
)

// limits bound what is in memory and on the way, in bytes where nothing else is
// said. Tests have smaller ones.
type limits struct {
	batch         int // a batch with so much takes no further op
	entries       int // of one Append, or one entry
	inFlight      int // Appends to one follower that are not answered
	inFlightBytes int // likewise
	keep          int // entries for followers
	received      int // a follower's entries that are not applied
}

var usual = limits{batch: 2 << 20, entries: 1 << 20, inFlight: 16, inFlightBytes: 8 << 20, keep: 32 << 20, received: 2 * PendingBytesMax}

// sent is an Append that is not answered.
type sent struct {
	last  op.Number
	bytes int
}

// peer is what this node knows of another one.
type peer struct {
	connected bool
	met       bool // it was heard since this process began
	promised  op.Epoch
	heard     clock.Instant
	said      report

	// On the leader:
	known    bool     // next is set
	next     Position // the entry before the next one that it gets
	joined   bool     // next is in this node's log
	learner  bool
	lied     bool      // it has lost what it had flushed
	behind   bool      // the journal no longer has what it needs
	unread   op.Number // the entry that it needed then
	flushed  op.Number
	applied  Position
	has      op.Number // applied, or Everywhere of the leader before
	inFlight []sent
	bytes    int           // in flight
	sentAt   clock.Instant // of the last Append
}

// lead begins to lead the promised epoch.
func (r *Replica) lead(now clock.Instant) {
	r.config.Coverage.Reach("replica.epoch_started")
	r.role, r.leader, r.restarted, r.race = roleStarting, r.config.Self, false, race{}
	r.gaveWay = false
	r.logBase, r.logFrom = r.lastHeader.LogTime, now
	r.epochStart = r.last.Number + 1
	r.dropQueue()
	for i := range r.peers {
		p := &r.peers[i]
		p.known, p.learner, p.lied, p.behind, p.flushed, p.heard = false, false, false, false, 0, now
		p.inFlight, p.bytes, p.has = p.inFlight[:0], 0, r.everywhere
		p.sentAt = now.Add(-r.config.Lease)
	}
	r.collect(&r.config.EpochStart)
}

// Quorate reports whether this node leads and has heard from a majority within
// the lease.
func (r *Replica) Quorate(now clock.Instant) bool {
	return r.Leads() && r.aliveSince(now.Add(-r.config.Lease))
}

// aliveSince reports whether a majority was heard since t.
func (r *Replica) aliveSince(t clock.Instant) bool {
	n := 1
	for i := range r.config.Nodes {
		if p := &r.peers[i]; i != r.config.Self && !p.learner && p.heard >= t {
			n++
		}
	}
	return n > r.config.Nodes/2
}

// Followers returns how many connected nodes count for a majority with this
// leader.
func (r *Replica) Followers() int {
	n := 0
	for i := range r.config.Nodes {
		if p := &r.peers[i]; i != r.config.Self && p.connected && !p.learner && !p.lied {
			n++
		}
	}
	return n
}

// endWithoutMajority ends the lead of a node that has been alone for long.
// Until then it may come back without an election, and serves reads.
func (r *Replica) endWithoutMajority(now clock.Instant) {
	if !r.aliveSince(now.Add(-4 * r.config.Lease)) {
		r.config.Coverage.Reach("replica.stepped_down")
		r.becomeFollower(now)
	}
}

// StepDown ends the lead of this node, without a successor.
func (r *Replica) StepDown(now clock.Instant) { r.becomeFollower(now) }

// silent reports whether p was not heard for long: for three quarters of a
// lease. It gets nothing then: if it hears this node but is not heard, it must
// be free to campaign.
func (r *Replica) silent(now clock.Instant, p *peer) bool {
	return now.Sub(p.heard) >= r.config.Lease*3/4
}

// leaderDeadline returns when the next heartbeat or batch is due, or the next
// look at the majority.
func (r *Replica) leaderDeadline() clock.Instant {
	if r.config.Nodes == 1 {
		return clock.Never
	}
	// The times are fixed, because otherwise each turn would postpone them.
	lease := clock.Instant(r.config.Lease)
	at := (r.fedAt/lease + 1) * lease
	if until := r.gathersUntil(); len(r.queue) > 0 && !r.writing && until > r.fedAt {
		at = min(at, until)
	}
	for i := range r.config.Nodes {
		if p := &r.peers[i]; i != r.config.Self && p.connected && !r.silent(r.fedAt, p) {
			at = min(at, p.sentAt.Add(r.heartbeat()))
		}
	}
	return at
}

// feed sends each follower what it lacks, as far as it may be in flight, and
// heartbeats.
func (r *Replica) feed(now clock.Instant) {
	r.fedAt = now
	for i := range r.config.Nodes {
		p := &r.peers[i]
		if i == r.config.Self || !p.connected || r.silent(now, p) {
			continue
		}
		for p.known && !p.behind && p.next.Number < r.last.Number && len(p.inFlight) < r.limits.inFlight && p.bytes < r.limits.inFlightBytes {
			if !r.feedOne(now, i) {
				break
			}
		}
		if now.Sub(p.sentAt) >= r.heartbeat() {
			// Prev says that an entry is in this log: the follower may commit
			// up to it.
			m := Message{Kind: KindAppend}
			if !p.known {
				m.Prev = r.last
			} else if p.joined {
				m.Prev = p.next
			}
			if p.known && p.behind {
				m.Yes, m.Commit.Hash = true, p.next.Hash
			}
			r.sendAppend(now, i, m)
		}
	}
}

// feedOne sends one Append with entries. It returns false if they have to be
// read first.
func (r *Replica) feedOne(now clock.Instant, to int) bool {
	p := &r.peers[to]
	t, ok := r.window.find(p.next.Number + 1)
	if !ok {
		if r.reading == nobody && !r.cutting && !r.held {
			r.reading, r.readEpoch = to, r.promised
			r.log.ReadJournal(p.next.Number+1, r.limits.entries)
		}
		return false
	}
	from := int(p.next.Number + 1 - t.first)
	if e := t.b.Entry(from); e.Header.PrevHash != p.next.Hash {
		p.goBack(e.Header.PrevHash)
		return true
	}
	parts, bytes := len(r.parts), 0
	end := from
	for ; end < t.b.Entries() && bytes < r.limits.entries; end++ {
		b := t.b.EntryBytes(end)
		r.parts = append(r.parts, b)
		bytes += len(b)
	}
	last := t.b.Entry(end - 1)
	r.sendEntries(now, to, Position{last.Header.Number, last.Hash()}, r.parts[parts:len(r.parts):len(r.parts)], bytes)
	return true
}

// sendEntries sends the entries after p.next, up to last.
func (r *Replica) sendEntries(now clock.Instant, to int, last Position, entries [][]byte, bytes int) {
	p := &r.peers[to]
	m := Message{Kind: KindAppend, Prev: p.next, Entries: entries}
	p.next, p.joined = last, true
	p.inFlight = append(p.inFlight, sent{last.Number, bytes})
	p.bytes += bytes
	r.sendAppend(now, to, m)
}

func (r *Replica) sendAppend(now clock.Instant, to int, m Message) {
	m.Commit.Number, m.Everywhere = r.commit, r.everywhere
	m.Learner = r.peers[to].lied
	r.peers[to].sentAt = now
	r.send(to, m)
}

// goBack makes p get everything above what it has applied: its log ends with
// entries that are not in this one. If even the applied entry differs, p gets
// what this log has there, hash, and reports that.
func (p *peer) goBack(hash op.Hash) {
	if p.next == p.applied {
		p.next.Hash = hash
		return
	}
	p.next, p.joined = p.applied, false
}

// OnJournalRead takes the entries that ReadJournal returned. ok is false if the
// journal no longer has them.
func (r *Replica) OnJournalRead(now clock.Instant, number op.Number, data []byte, ok bool) {
	to := r.reading
	r.reading = nobody
	if !r.Leads() || to == nobody || r.readEpoch != r.promised {
		return // this log may have been truncated since
	}
	p := &r.peers[to]
	if !p.connected || !p.known || p.next.Number+1 != number {
		return
	}
	if !ok {
		r.config.Coverage.Reach("replica.follower_too_far_behind")
		p.behind, p.unread = true, number
		return
	}
	h, err := op.DecodeHeader(data)
	if err != nil {
		panic("replica: the journal returned what is no entry")
	}
	if h.PrevHash != p.next.Hash {
		p.goBack(h.PrevHash)
		return
	}
	r.config.Coverage.Reach("replica.fed_from_journal")
	r.read = append(r.read[:0], data...)
	last := p.next
	for rest := r.read; len(rest) > 0; {
		h, err := op.DecodeHeader(rest)
		if err != nil {
			panic("replica: the journal returned what is no entry")
		}
		last = Position{h.Number, op.HashHeader(rest)}
		rest = rest[op.HeaderSize+int(h.BodyLen):]
	}
	r.parts = append(r.parts, r.read)
	r.sendEntries(now, to, last, r.parts[len(r.parts)-1:len(r.parts):len(r.parts)], len(r.read))
}

// onAppended takes a follower's answer.
func (r *Replica) onAppended(now clock.Instant, m *Message) error {
	if m.Epoch > r.promised && r.Leads() {
		// Perhaps nobody leads that epoch: then this node needs a later one.
		r.becomeFollower(now)
		r.askSoon(now)
		return nil
	}
	if !r.Leads() || m.Epoch != r.promised {
		return nil
	}
	p := &r.peers[m.From]
	p.learner, p.applied = m.Learner, m.Commit
	r.noteApplied(p, m.Commit.Number)
	if m.Learner {
		p.lied, p.flushed = false, 0
	}
	if !p.known && m.Last.Number < p.flushed {
		r.config.Coverage.Reach("replica.follower_lied")
		p.lied = true
	}
	if !p.known || m.Yes {
		r.place(p, m)
	}
	if n := m.Prev.Number; !m.Learner && n > p.flushed && n <= r.last.Number && (n <= r.commit || r.hashAt(n) == m.Prev.Hash) {
		p.flushed = n
		r.race.onFlushed(now, m.From, n)
	}
	for len(p.inFlight) > 0 && p.inFlight[0].last <= m.Prev.Number {
		p.bytes -= p.inFlight[0].bytes
		copy(p.inFlight, p.inFlight[1:])
		p.inFlight = p.inFlight[:len(p.inFlight)-1]
	}
	r.advanceCommit()
	return nil
}

// place decides what p gets next. Whether its last entry is in this log shows
// in the hash before the one that follows.
func (r *Replica) place(p *peer, m *Message) {
	p.known, p.behind, p.next = true, false, m.Last
	p.inFlight, p.bytes = p.inFlight[:0], 0
	if m.Last.Number > r.last.Number || m.Last.Number == r.last.Number && m.Last.Hash != r.last.Hash {
		p.next = p.applied
	}
	p.joined = p.next == r.last
}

// advanceCommit commits what a majority has flushed (invariant 4). In a cluster
// of three that is this node and the better of the other two.
func (r *Replica) advanceCommit() {
	n := min(r.flushed, r.last.Number)
	if r.config.Nodes > 1 {
		best := op.Number(0)
		for i := range r.config.Nodes {
			if p := &r.peers[i]; i != r.config.Self && !p.learner && !p.lied {
				best = max(best, p.flushed)
			}
		}
		n = min(n, best)
	}
	if n >= r.epochStart {
		r.commit = max(r.commit, n)
	}
}

// neededFrom returns the lowest entry that a connected follower may still get
// from memory.
func (r *Replica) neededFrom() op.Number {
	n := r.last.Number + 1
	if !r.Leads() {
		return n
	}
	for i := range r.config.Nodes {
		if p := &r.peers[i]; i != r.config.Self && p.connected && p.known && !p.behind {
			n = min(n, p.next.Number+1)
		}
	}
	return n
}

// EachPending calls f with every op that this node proposed in epoch and that
// NextCommitted has not returned: first those in entries (sealed), then those
// that are in none yet, and will be in none if this node has ceased to lead.
// They are known until the turn's Flush.
func (r *Replica) EachPending(epoch op.Epoch, o *op.Op, f func(sealed bool)) {
	for i := range r.window.batches {
		t := &r.window.batches[i]
		for n := max(t.first, r.applied.Number+1); n <= t.last; n++ {
			if e := t.b.Entry(int(n - t.first)); e.Header.Epoch == epoch {
				_ = e.Each(o, func(int) error { f(true); return nil })
			}
		}
	}
	for _, b := range r.queue {
		b.EachOp(o, func() { f(false) })
	}
}

// dropQueue drops what was proposed and not sealed.
func (r *Replica) dropQueue() {
	for _, b := range r.queue {
		r.window.reuse(b)
	}
	r.queue, r.queued, r.queuedAt = r.queue[:0], 0, clock.Never
}

// EndEpoch ends the epoch that this node leads. Nothing more is proposed in it;
// what was proposed is committed; then the node campaigns for the next epoch
// (broker.md, "Delivery": a leader that runs out of ids).
func (r *Replica) EndEpoch() {
	if r.role != roleLeading {
		panic("replica: EndEpoch by a node that does not serve")
	}
	r.role = roleEnding
}
