package machine

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"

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

	// These are of version 6, and have the retried jobs (nameline.go).
	setLines   // hashName; sequence
	setTickets // sequence; its place in the line of its name

	nameSets
)

// A name is stored in words, so that a million of them have no pointers, and
// a checkpoint can freeze them.
const (
	wordSize = 8
	wordBits = 5 // for the words of the longest name
)

func textKey(seq op.Sequence, word int) uint64 { return uint64(seq)<<wordBits | uint64(word) }

// hashName finds the jobs that may have a name. It is cryptographic, so that no
// publisher can make many names collide.
func hashName(name []byte) uint64 {
	sum := sha256.Sum256(name)
	return binary.BigEndian.Uint64(sum[:])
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
func (n *names) ticket(seq op.Sequence) uint64 {
	if x, ok := n.sets[setTickets].Ceiling(keyValue{Key: uint64(seq)}); ok && x.Key == uint64(seq) {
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
			if behind == uint64(p) || behind == behindLine {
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
