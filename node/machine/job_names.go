package machine

import (
	"bytes"
	"encoding/binary"
	"iter"
	"math"

	"github.com/mortarmq/mortarmq/internal/joboption"
	"github.com/mortarmq/mortarmq/node/internal/limits"
	"github.com/mortarmq/mortarmq/node/internal/workflows"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// names has the names of the jobs in one partition of a default group (jobs.md,
// "Names"). It is a part of its cursor in a checkpoint: saveCursor comes before
// a change. Since version 5.
//
// Invariants (M31):
//
//  1. A job that has a name has not ended. It is in setTexts. If it was
//     published it is in setHashes, and otherwise in setLines and setTickets.
//  2. In all partitions together, at most two published jobs have one name. If
//     two do, the older one has started or is due, and the newer one is in
//     setOnHold.
//  3. At most one job of a name has an entry in the ledger. Then all others
//     are in setOnHold. So are all of its line but the first.
//  4. A job in setExpiries has a name.
type names struct {
	sets  [nameSets]pairSet
	bytes int // of all names
}

// nameSet is a set of names. Its number is in the tags of checkpoints.
type nameSet uint8

const (
	setTexts  nameSet = iota // textKey; eight bytes of the name, filled up with zeros
	setHashes                // hashName; sequence
	setOnHold                // see holdForName

	// These are of version 6, and have the retried jobs.
	setLines   // hashName; sequence
	setTickets // sequence; its place in the line of its name

	setExpiries // sequence; its latest start in Unix ms; since version 11

	nameSets
)

// A name is stored in words, so that a million of them have no pointers, and
// a checkpoint can freeze them.
const (
	wordSize = 8
	wordBits = 5 // for the words of the longest name
)

func textKey(seq op.Sequence, word int) uint64 { return uint64(seq)<<wordBits | uint64(word) }

// hashName finds the jobs that may have a name.
func hashName(name []byte) uint64 { return workflows.HashName(name) }

// hashOfAnyName is hashName, or 0 for a job without a name.
func hashOfAnyName(name []byte) uint64 {
	if len(name) == 0 {
		return 0
	}
	return hashName(name)
}

// nameBuffer has room for any name.
type nameBuffer [wire.MaxJobNameLen + 1]byte

// nameOf returns the name of a job in buf, or nothing. n may be nil.
func (n *names) nameOf(seq op.Sequence, buf *nameBuffer) []byte {
	if n == nil {
		return nil
	}
	return readText(&n.sets[setTexts], seq, buf)
}

// readText returns in buf the name that a set of words has for a job.
func readText(words *pairSet, seq op.Sequence, buf *nameBuffer) []byte {
	name := buf[:0]
	for x := range words.From(textKey(seq, 0)) {
		if x.Key>>wordBits != uint64(seq) {
			break
		}
		name = putU64(name, x.Value)
	}
	return bytes.TrimRight(name, "\x00")
}

// next returns the first job from a sequence on that has a name, or 0. n may be
// nil.
func (n *names) next(from op.Sequence) op.Sequence {
	if n == nil {
		return 0
	}
	x, _ := n.sets[setTexts].Ceiling(keyValue{Key: textKey(from, 0)})
	return op.Sequence(x.Key >> wordBits)
}

// index applies change, which is add or remove, to the name of a job. times is
// 1 or -1 accordingly. ticket is 0 for a published job.
func (n *names) index(seq op.Sequence, name []byte, ticket uint64, change func(*pairSet, keyValue), times int) {
	changeText(&n.sets[setTexts], seq, name, change)
	byHash := setHashes
	if ticket != 0 {
		byHash = setLines
		change(&n.sets[setTickets], keyValue{uint64(seq), ticket})
	}
	change(&n.sets[byHash], keyValue{hashName(name), uint64(seq)})
	n.bytes += len(name) * times
}

// ticket returns the place of a retried job in its line, or 0.
func (n *names) ticket(seq op.Sequence) uint64 { return n.valueOf(setTickets, seq) }

// valueOf returns what a set whose keys are sequences has for a job, or 0.
func (n *names) valueOf(set nameSet, seq op.Sequence) uint64 {
	if x, ok := n.sets[set].Ceiling(keyValue{Key: uint64(seq)}); ok && x.Key == uint64(seq) {
		return x.Value
	}
	return 0
}

// jobs returns how many jobs have a name.
func (n *names) jobs() int { return n.sets[setHashes].Len() + n.sets[setLines].Len() }

// changeText applies change, which is add or remove, to the words of a name.
func changeText(words *pairSet, seq op.Sequence, name []byte, change func(*pairSet, keyValue)) {
	for at := 0; at < len(name); at += wordSize {
		var word [wordSize]byte
		copy(word[:], name[at:])
		change(words, keyValue{textKey(seq, at/wordSize), binary.BigEndian.Uint64(word[:])})
	}
}

// NameCounts say how many jobs have a name, and how long those are together.
type NameCounts struct{ Jobs, Bytes int }

// add adds the names of a partition, or with times -1 subtracts them. n may be
// nil.
func (c *NameCounts) add(n *names, times int) {
	if n != nil {
		c.Jobs += n.jobs() * times
		c.Bytes += n.bytes * times
	}
}

// names returns the names of a partition, or nil.
func (g *group) names(p op.PartitionID) *names {
	if g.shared == nil {
		return nil
	}
	return g.shared.names.Get(p)
}

// changeNames calls change with the names of a partition, and keeps the counts
// up to date.
func (m *Machine) changeNames(g *group, p op.PartitionID, change func(*names)) {
	m.changeCursor(g, p)
	n := g.names(p)
	if n == nil {
		n = &names{}
		g.shared.names.Set(p, n)
	}
	m.names.add(n, -1)
	g.shared.inLines -= n.sets[setLines].Len()
	change(n)
	g.shared.inLines += n.sets[setLines].Len()
	m.names.add(n, 1)
}

// JobPlace is where a job is in its topic. Its Sequence is 0 for none.
type JobPlace struct {
	Partition op.PartitionID
	Sequence  op.Sequence
}

// NamedJobs are the published jobs that have one name. One that
// replace_keeps_due has spared counts as started.
type NamedJobs struct{ Started, Unstarted JobPlace }

// jobsNamed returns the published jobs of a default group that have a name.
func (m *Machine) jobsNamed(g *group, name []byte) (jobs NamedJobs) {
	var buf nameBuffer
	hash := hashName(name)
	m.work.Visit(1 + len(g.shared.names)/pairsPerVisit)
	for p, n := range g.shared.names {
		if n == nil {
			continue
		}
		for x := range n.sets[setHashes].From(hash) {
			if x.Key != hash {
				break
			}
			job := JobPlace{op.PartitionID(p), op.Sequence(x.Value)}
			switch {
			case !bytes.Equal(n.nameOf(job.Sequence, &buf), name):
			case g.holds(job.Partition).hasFor(holdForName, job.Sequence):
				jobs.Unstarted = job
			default:
				jobs.Started = job
			}
		}
	}
	// A job that was given back unseen has not started after all, unless
	// another one waits for it by now.
	if first := jobs.Started; jobs.Unstarted.Sequence == 0 && first.Sequence != 0 {
		if n := m.ledger.find(g.cursors.Find(first.Partition), first.Sequence); n == 0 || m.ledger.At(n).attempts == 0 {
			return NamedJobs{Unstarted: first}
		}
	}
	return jobs
}

// freeNames takes their names from the jobs from first to last, which have
// ended. The next job of each name may start then. No subqueue is open.
func (m *Machine) freeNames(g *group, p op.PartitionID, first, last op.Sequence) {
	n := g.names(p)
	for seq := n.next(first); seq != 0 && seq <= last; seq = n.next(seq + 1) {
		var buf nameBuffer
		name := n.nameOf(seq, &buf)
		m.changeNames(g, p, func(n *names) {
			n.index(seq, name, n.ticket(seq), (*pairSet).Remove, -1)
			n.sets[setExpiries].Remove(keyValue{uint64(seq), n.valueOf(setExpiries, seq)})
			g.holds(p).remove(holdForName, seq)
		})
		m.takeTurns(g, name)
	}
}

// resetNames forgets the names of a partition whose cursor was reset. Any of
// its jobs may start again, so two of one name could both be unstarted.
func (m *Machine) resetNames(g *group, p op.PartitionID) {
	if g.names(p) == nil {
		return
	}
	m.names.add(g.names(p), -1)
	g.shared.inLines -= g.names(p).sets[setLines].Len()
	g.shared.names.Set(p, nil)
	for other, n := range g.shared.names {
		h := g.holds(op.PartitionID(other))
		for seq, behind := h.nextFor(holdForName, 0); seq != 0; seq, behind = h.nextFor(holdForName, seq+1) {
			m.work.Visit(1)
			if behind == uint64(p) || behind >= behindCancel {
				var buf nameBuffer
				m.takeTurns(g, n.nameOf(seq, &buf))
			}
		}
	}
}

// removeNames stops counting the names of a deleted group.
func (m *Machine) removeNames(g *group) {
	for _, n := range g.shared.names {
		m.names.add(n, -1)
	}
}

// countNames returns the names of all partitions of a group.
func (g *group) countNames() (c NameCounts) {
	if g != nil && g.shared != nil {
		for _, n := range g.shared.names {
			c.add(n, 1)
		}
	}
	return c
}

// Names returns how much of wire.MaxNamedJobs and wire.MaxJobNamesBytes is
// used.
func (v View) Names() NameCounts { return v.m.names }

// NamesOf returns a group's part of Names.
func (v View) NamesOf(id op.GroupID) NameCounts { return v.m.groups.find(id).countNames() }

// JobName returns the name of a job that has not ended, or "". The group
// exists.
func (v View) JobName(id op.GroupID, p op.PartitionID, seq op.Sequence) string {
	var buf nameBuffer
	return string(v.m.groups.find(id).names(p).nameOf(seq, &buf))
}

// JobsNamed returns the jobs that have a name, in a shared group that exists.
func (v View) JobsNamed(id op.GroupID, name string) NamedJobs {
	return v.m.jobsNamed(v.m.groups.find(id), []byte(name))
}

// This section has what a Publish with a name does beside appending its record.

// Refusals of a Publish with a name.
const (
	textNamesNeedQueue = "only a job of a queue can have a name, and the topic is no queue: make it one (mortarmq topics create NAME --queue)"
	textNamesMax       = limits.TextNames
)

// defaultGroup returns the default group of a topic, or nil.
func (m *Machine) defaultGroup(t *topic) *group {
	return m.groups.find(m.groups.byName[wire.DefaultGroupName(t.name)])
}

// claimName gives its name to the record that a new Publish is about to append.
// It returns false if there must be no record: res is then a refusal, or names
// the job that is kept. w is the producer's dedup window.
func (m *Machine) claimName(t *topic, o *op.Op, w uint32, res *Result) bool {
	g, scheduled := m.defaultGroup(t), len(o.Schedule) > 0
	if g == nil {
		if !scheduled { // a schedule goes on for the topic's other groups
			res.refuse(wire.CodeUnknownGroup, textNamesNeedQueue)
		}
		return scheduled
	}
	if joboption.IfRunning.In(o.Headers) != nil {
		return m.claimIfRunning(t, o, w, res)
	}

	seq := m.topics.lastSeq(o.Topic, o.Partition) + 1
	jobs := m.jobsNamed(g, o.Name)
	switch old := jobs.Unstarted; {
	case old.Sequence == 0, o.Replace && m.sparesDue(g, o.Name, jobs):
		if !m.names.hasRoom(o.Name, scheduled) {
			res.refuse(wire.CodeQuotaExceeded, textNamesMax)
			return false
		}
	case !o.Replace && !m.isOverdue(g, old, o.Timestamp):
		m.keepJob(t, o, w, old, res)
		return false
	case m.ends.ahead >= AheadMax && old.Sequence > g.cursor(old.Partition).next:
		res.refuse(wire.CodeQuotaExceeded, textAheadMax)
		return false
	case !o.Replace:
		m.work.Visit(jobVisits)
		m.endOverdue(g, old)
		jobs = m.jobsNamed(g, o.Name)
	default:
		m.work.Visit(jobVisits)
		cause := causeReplaced(old.Sequence, JobPlace{o.Partition, seq})
		m.cancel(g, old.Partition, old.Sequence, cause)
		jobs = m.jobsNamed(g, o.Name)
	}

	m.changeNames(g, o.Partition, func(n *names) {
		n.index(seq, o.Name, 0, (*pairSet).Add, 1)
		// Whatever job is left is the predecessor, also one that was given back
		// unseen or is spared.
		if before := jobs.newest(); before.Sequence != 0 {
			g.holds(o.Partition).add(holdForName, seq, uint64(before.Partition))
		}
	})
	if g.shared.inLines > 0 {
		m.takeTurns(g, o.Name)
	}
	return true
}

// sparesDue reports whether replace_keeps_due keeps the unstarted job of a name
// from being replaced. Beside another job it does not: that one is sure to run.
func (m *Machine) sparesDue(g *group, name []byte, jobs NamedJobs) bool {
	if m.setting(g, op.SettingReplaceKeepsDue, op.SettingReplaceKeepsDue.Info().Default) == 0 {
		return false
	}
	retried, _ := m.lineOf(g, name)
	return jobs.Started.Sequence == 0 && retried.Sequence == 0 && m.isPastDelay(g, jobs.Unstarted)
}

func (m *Machine) isPastDelay(g *group, job JobPlace) bool {
	c := g.cursor(job.Partition)
	return m.delayOf(g, job.Partition, &c, job.Sequence) <= m.delayTime()
}

// newest returns the job that was published last.
func (j NamedJobs) newest() JobPlace {
	if j.Unstarted.Sequence != 0 {
		return j.Unstarted
	}
	return j.Started
}

// hasRoom reports whether one more job may have a name. Schedules have twice
// the room, so that publishers cannot stop them.
func (c NameCounts) hasRoom(name []byte, scheduled bool) bool {
	times := 1
	if scheduled {
		times = 2
	}
	return c.Jobs < times*wire.MaxNamedJobs && c.Bytes+len(name) <= times*wire.MaxJobNamesBytes
}

// keepJob answers a Publish with the unstarted job that has its name. A repeat
// must get the same answer, though that job may have started by then. So its id
// and its producer sequence remember the job.
func (m *Machine) keepJob(t *topic, o *op.Op, w uint32, job JobPlace, res *Result) {
	kept := Append{Partition: job.Partition, Sequence: job.Sequence, LeaderEpoch: m.epoch}
	if o.Flags&op.FlagID != 0 {
		m.ids.remember(o, &kept, m.logTime)
	}
	if o.ProducerID != 0 && job.Partition != o.Partition {
		m.ids.remember(&op.Op{ID: keptJobID(t, o)}, &kept, m.logTime)
	}
	m.answerWith(t, o, w, true, StoredView{job.Partition, job.Sequence, m.epoch}, res)
}

// keptJobID is the retry id that stands in for a dedup window, which can only
// name records of its own partition.
func keptJobID(t *topic, o *op.Op) op.MessageID {
	id := putU64(putU64(putU16([]byte("\x00kept"), uint16(o.Partition)), o.ProducerID), o.ProducerSeq)
	return op.HashMessageID(o.Topic, t.serial, true, id)
}

// KeptJob returns the job of another partition that was the answer to a Publish
// with a name, if that was at most RetryIDMillis ago. It needs the op's topic,
// partition, producer id and producer sequence.
func (v View) KeptJob(o *op.Op, now op.LogMillis) (StoredView, bool) {
	t, _ := v.m.topics.find(o.Topic)
	return v.Stored(keptJobID(t, o), now)
}

// This section has the line of a name: its dead jobs that were retried under
// retry_keeps_name, in the order of their retries (jobs.md, "Retried jobs").
// A publish never meets them. Since version 6.

// behindLine takes the place of a partition in setOnHold if a job is in a
// line or waits for one. The job that it waits for changes.
const behindLine uint64 = math.MaxUint16

// nameToRetry returns in buf the name of the dead job that an op puts into a
// topic, if that is the job's own. keeps says whether the new job gets it.
func (m *Machine) nameToRetry(o *op.Op, to op.TopicID, buf *nameBuffer) (name []byte, keeps bool) {
	g, _ := m.findOrigin(o)
	if g == nil || g.topic != to {
		return nil, false
	}
	name = g.ends(o.Origin.Partition).deadName(o.Origin.Sequence, buf)
	keeps = m.setting(g, op.SettingRetryKeepsName, op.SettingRetryKeepsName.Info().Default) != 0 || joboption.IfRunning.In(o.Headers) != nil
	return name, len(name) > 0 && keeps
}

// admitsRetried refuses a Redrive or a Move whose job cannot have its name.
func (m *Machine) admitsRetried(o *op.Op, to op.TopicID, res *Result) bool {
	var buf nameBuffer
	switch name, keeps := m.nameToRetry(o, to, &buf); {
	case !keeps:
	case !m.names.hasRoom(name, false):
		res.refuse(wire.CodeQuotaExceeded, textNamesMax)
	case joboption.IfRunning.In(o.Headers) != nil && m.View().NameIsTaken(o.Origin):
		res.refuse(wire.CodeGroupExistsMismatch, TextNameTaken)
	}
	return res.Code == wire.CodeOK
}

// nameRetried puts the job that a Redrive or a Move has appended at the end of
// its name's line. The job is not indexed yet.
func (m *Machine) nameRetried(o *op.Op, res *Result) {
	var buf nameBuffer
	a := &res.Append
	name, keeps := m.nameToRetry(o, a.Topic, &buf)
	if !keeps {
		res.LostName = len(name) > 0 || joboption.IfRunning.In(o.Headers) != nil
		return
	}
	g := m.groups.find(o.Origin.Group)
	_, lastTicket := m.lineOf(g, name)
	m.changeNames(g, a.Partition, func(n *names) {
		n.index(a.Sequence, name, lastTicket+1, (*pairSet).Add, 1)
		g.holds(a.Partition).add(holdForName, a.Sequence, behindLine)
	})
	m.takeTurns(g, name)
}

// line returns a partition's jobs in the line of a name. n may be nil.
func (n *names) line(name []byte, hash uint64) iter.Seq[op.Sequence] {
	return func(yield func(op.Sequence) bool) {
		if n == nil {
			return
		}
		var buf nameBuffer
		for x := range n.sets[setLines].From(hash) {
			seq := op.Sequence(x.Value)
			if x.Key != hash || bytes.Equal(n.nameOf(seq, &buf), name) && !yield(seq) {
				return
			}
		}
	}
}

// lineOf returns the first job in the line of a name, and a ticket that none in
// the line exceeds. Within a partition, tickets rise with the sequences.
func (m *Machine) lineOf(g *group, name []byte) (first JobPlace, lastTicket uint64) {
	if g.shared.inLines == 0 {
		return first, 0
	}
	hash, firstTicket := hashName(name), uint64(math.MaxUint64)
	m.work.Visit(1 + len(g.shared.names)/pairsPerVisit)
	for p, n := range g.shared.names {
		if n == nil {
			continue
		}
		if x, ok := n.sets[setLines].Below(keyValue{hash, math.MaxUint64}); ok && x.Key == hash {
			lastTicket = max(lastTicket, n.ticket(op.Sequence(x.Value)))
		}
		for seq := range n.line(name, hash) {
			if ticket := n.ticket(seq); ticket < firstTicket {
				first, firstTicket = JobPlace{op.PartitionID(p), seq}, ticket
			}
			break
		}
	}
	return first, lastTicket
}

// contender is a job that may be the next of its name to start.
type contender struct {
	JobPlace
	waits bool
}

// contenders returns the older published job of a name and the first of its
// line. Either may be none. Whichever starts first makes the other wait. A
// fixed order between them could oppose that of their key, and stop both.
func (m *Machine) contenders(g *group, name []byte) [2]contender {
	hasEntry := func(job JobPlace) bool {
		return job.Sequence != 0 && m.ledger.find(g.cursors.Find(job.Partition), job.Sequence) != 0
	}
	jobs := m.jobsNamed(g, name)
	retried, _ := m.lineOf(g, name)
	if jobs.Started.Sequence != 0 {
		return [2]contender{{jobs.Started, false}, {retried, true}}
	}
	return [2]contender{{jobs.Unstarted, hasEntry(retried) || m.awaitsHook(g, jobs.Unstarted, name)}, {retried, hasEntry(jobs.Unstarted)}}
}

// takeTurns holds and releases the jobs of a name, after one of them was
// added, has started or has ended. No subqueue is open.
func (m *Machine) takeTurns(g *group, name []byte) {
	for _, job := range m.contenders(g, name) {
		switch {
		case job.Sequence == 0 || job.waits == g.holds(job.Partition).hasFor(holdForName, job.Sequence):
		case job.waits:
			m.changeQueue(g, job.Partition).hold(holdForName, job.Sequence, behindLine)
		default:
			m.changeQueue(g, job.Partition).release(holdForName, job.Sequence)
		}
	}
}

// takeName follows the first lease of a job. Without a line, all other jobs of
// its name wait already.
func (m *Machine) takeName(g *group, job JobPlace) {
	if g.shared.inLines == 0 {
		return
	}
	var buf nameBuffer
	if name := g.names(job.Partition).nameOf(job.Sequence, &buf); len(name) > 0 {
		m.takeTurns(g, name)
	}
}

// JobsRetried returns up to most of the retried jobs that have a name, in a
// shared group that exists. The one whose turn is next comes first.
func (v View) JobsRetried(id op.GroupID, name string, most int) []JobPlace {
	g, text := v.m.groups.find(id), []byte(name)
	first, _ := v.m.lineOf(g, text)
	if first.Sequence == 0 || most < 1 {
		return nil
	}
	jobs, hash := []JobPlace{first}, hashName(text)
	for p, n := range g.shared.names {
		for seq := range n.line(text, hash) {
			if len(jobs) == most {
				return jobs
			}
			v.m.work.Visit(1)
			if job := (JobPlace{op.PartitionID(p), seq}); job != first {
				jobs = append(jobs, job)
			}
		}
	}
	return jobs
}
