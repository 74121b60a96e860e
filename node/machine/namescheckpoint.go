package machine

import (
	"fmt"
	"math/bits"
	"slices"

	"github.com/mortarmq/mortarmq/node/op"
)

// Records of the cursor file for names, since version 5. The cursor end counts
// each as an entry.
//
//	a set   group 2, partition 2, then key 8, value 8 for each pair; its tag is
//	        tagNameSets plus its nameSet
const (
	tagNameSets byte = 80
	tagNamesEnd      = tagNameSets + byte(nameSets)
)

func (g *group) encodeNames(p op.PartitionID, w *tableWriter) {
	if n := g.names(p); n != nil {
		for set := range nameSets {
			w.addSet(tagNameSets+byte(set), p, &n.sets[set])
		}
	}
}

// names reads a record with a tag from tagNameSets to below tagNamesEnd.
func (l *loader) names(tag byte, r *reader) (err error) {
	id, p := r.ids()
	g, set := l.m.groups.find(op.GroupID(id)), nameSet(tag-tagNameSets)
	if g == nil || !l.m.keepsEnds(g) || uint16(p) >= g.partitions {
		return damaged("names in partition %d of group %d, which has none", p, id)
	}
	l.m.changeNames(g, p, func(n *names) {
		for len(r.b) > 0 && !r.bad {
			x := keyValue{r.u64(), r.u64()}
			if n.sets[set].Has(x) {
				err = damaged("a name is twice in partition %d of group %d", p, id)
				return
			}
			n.sets[set].Add(x)
			if set == setTexts {
				n.bytes += wordSize - bits.TrailingZeros64(x.Value)/8
			}
		}
	})
	return err
}

// checkNames verifies M31.
func (m *Machine) checkNames() error {
	var want NameCounts
	for _, g := range m.groups.byID {
		if g == nil || g.shared == nil {
			continue
		}
		for p, n := range g.shared.names {
			if n == nil {
				continue
			}
			if what := m.checkNamesOf(g, op.PartitionID(p), n); what != "" {
				return fmt.Errorf("machine: M31: group %d partition %d: %s", g.id, p, what)
			}
			want.add(n, 1)
		}
		if what := m.checkAside(g); what != "" {
			return fmt.Errorf("machine: M31: group %d: %s", g.id, what)
		}
	}
	if want != m.names {
		return fmt.Errorf("machine: M31: there are the names %+v, %+v counted", want, m.names)
	}
	return nil
}

// checkNamesOf returns what is wrong with the names of a partition, or "".
func (m *Machine) checkNamesOf(g *group, p op.PartitionID, n *names) string {
	var buf nameBuffer
	var found NameCounts
	onHold := 0
	for seq := n.next(1); seq != 0; seq = n.next(seq + 1) {
		name, job := n.nameOf(seq, &buf), JobPlace{p, seq}
		found.Jobs++
		found.Bytes += len(name)
		if j, exists := m.View().Job(g.id, p, seq, m.logTime); !exists || j.State.Ended() {
			return fmt.Sprintf("job %d has a name, and has ended or does not exist", seq)
		}
		jobs := m.jobsNamed(g, name)
		retried := n.ticket(seq) != 0 && n.sets[setLines].Has(keyValue{hashName(name), uint64(seq)})
		if retried == (job == jobs.Started || job == jobs.Unstarted) {
			return fmt.Sprintf("job %d is not found by its name, which has %+v", seq, jobs)
		}
		contenders := m.contenders(g, name)
		mayStart := slices.Contains(contenders[:], contender{job, false})
		if mayStart == g.holds(p).hasFor(holdForName, seq) {
			return fmt.Sprintf("job %d waits needlessly or does not wait, beside %+v", seq, contenders)
		}
		if mayStart {
			continue
		}
		onHold++
		_, behind := g.holds(p).nextFor(holdForName, seq)
		_, started := m.View().Delivery(g.id, p, seq)
		follows := jobs.Started.Sequence != 0 && behind == uint64(jobs.Started.Partition) && m.isPastDelay(g, jobs.Started)
		if started || !follows && behind != behindLine {
			return fmt.Sprintf("job %d is on hold, and has started or waits for no job", seq)
		}
	}
	if found != (NameCounts{n.jobs(), n.bytes}) || n.sets[setTickets].Len() != n.sets[setLines].Len() || onHold != n.sets[setOnHold].Len() {
		return "the sets of names do not fit together"
	}
	return ""
}
