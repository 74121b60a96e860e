package machine

// This file stores the results of jobs (jobs.md, "Results"). A result is a
// record in op.ResultsPartition of the job's topic. The jobs of a partition are
// divided into blocks of ResultBlock neighbours, and the results of a block
// form a chain: each record points to the previous one. Only the sequence of
// each chain's newest record is in memory, in type ends.
//
// Invariant (M32): setResults and setResultsByAge have the same chains, each
// once, and the newest record of each is not trimmed.

import (
	"github.com/mortarmq/mortarmq/node/format/feature"
	"github.com/mortarmq/mortarmq/node/op"
)

// The outcome of Apply depends on these constants, so they must never change.
const (
	// ResultBlock is how many neighbouring jobs share one linked chain of
	// result records. A lookup of a result reads at most this many records.
	ResultBlock = 64
	// ResultChainsMax limits the chains of results in all groups. At the limit,
	// a partition that begins a new chain forgets its oldest chain.
	ResultChainsMax = 1 << 21
	// resultJobsKnown is for how many of its latest jobs a partition knows that
	// they had a result, after keep_finished_ms. It forgets older jobs.
	resultJobsKnown = 1 << 20
)

// newestResult returns the newest result record in the chain of the block that
// contains job seq, or 0 if that block has no chain.
func (e *ends) newestResult(seq op.Sequence) op.Sequence {
	return op.Sequence(e.detail(setResults, seq/ResultBlock))
}

// dropChain forgets a chain, which is given as its pair in setResultsByAge.
func (e *ends) dropChain(byAge keyValue) {
	e.sets[setResultsByAge].Remove(byAge)
	e.sets[setResults].Remove(keyValue{byAge.Value, byAge.Key})
}

// appendResult appends the result that the Ack op o carries to the topic's
// results partition, and makes it the newest record of its chain. The op has
// already settled its job.
func (m *Machine) appendResult(g *group, o *op.Op, res *Result) {
	t, dlq := m.topics.find(g.topic)
	key := partitionKey{g.topic, op.ResultsPartition}
	m.appendRecord(m.partitionForAppend(t, dlq, key), o, key, res)
	a := &res.Append
	a.Kind = RecordLocal // even in a dead-letter topic, where appendRecord has chosen RecordDeadLetter
	a.Publisher = m.settled.label.Publisher
	a.setTags(m.settled.label.OwnerTags)

	isFull := m.ends.chains >= m.ends.chainsLimit
	m.changeEnds(g, o.Partition, func(e *ends) {
		block := uint64(o.Sequence / ResultBlock)
		a.Previous = e.newestResult(o.Sequence)
		if a.Previous != 0 {
			e.dropChain(keyValue{uint64(a.Previous), block})
		} else if isFull && e.sets[setResults].Len() > 0 {
			e.dropChain(e.sets[setResultsByAge].First())
		}
		e.sets[setResults].Add(keyValue{block, uint64(a.Sequence)})
		e.sets[setResultsByAge].Add(keyValue{uint64(a.Sequence), block})
		if m.settings.Version >= feature.ExpiredResults {
			e.noteResult(o.Sequence, m.keepFinished(g), m.delayTime())
		}
	})
}

// noteResult remembers that job seq had a result, so that a lookup can tell an
// expired result from none. A bit can be dropped only once the watermark has
// passed its job, so noteResult also keeps the watermark moving.
func (e *ends) noteResult(seq op.Sequence, keep op.LogMillis, now delayTime) {
	set, block, bits := &e.sets[setHadResult], uint64(seq/ResultBlock), e.detail(setHadResult, seq/ResultBlock)
	set.Remove(keyValue{block, bits})
	set.Add(keyValue{block, bits | 1<<(seq%ResultBlock)})
	if bits != 0 || seq <= resultJobsKnown {
		return
	}
	e.riseIfDue(keep, now)
	if last := seq - resultJobsKnown; last > e.watermark {
		e.riseLater(last, now)
	}
	for range 2 { // more than was added, so that the set can shrink
		if first := set.First(); first.Key < min(block, uint64(e.watermark/ResultBlock)) {
			set.Remove(first)
		}
	}
}

// Had reports whether the job seq, which is done, has stored a result,
// even if that has expired. Group id must exist.
func (v ResultView) Had(id op.GroupID, p op.PartitionID, seq op.Sequence) bool {
	e := v.m.groups.find(id).ends(p)
	return e != nil && e.detail(setHadResult, seq/ResultBlock)>>(seq%ResultBlock)&1 != 0
}

// trimResults forgets the chains of results of g that a Trim up to the sequence
// to removes completely.
func (m *Machine) trimResults(g *group, to op.Sequence) {
	if g.shared == nil {
		return
	}
	m.work.Visit(len(g.shared.ends) / pairsPerVisit)
	for p, e := range g.shared.ends {
		if !e.hasChainUpTo(to) {
			continue
		}
		m.changeEnds(g, op.PartitionID(p), func(e *ends) {
			before := e.sets[setResults].Len()
			for e.hasChainUpTo(to) {
				e.dropChain(e.sets[setResultsByAge].First())
			}
			m.work.Visit((before - e.sets[setResults].Len()) / piecesPerVisit)
		})
	}
}

// hasChainUpTo reports whether some chain of results has its newest record at
// or below last. e may be nil.
func (e *ends) hasChainUpTo(last op.Sequence) bool {
	return e != nil && e.sets[setResultsByAge].Len() > 0 && e.sets[setResultsByAge].First().Key <= uint64(last)
}

// keepsChains reports whether the chains of results in e satisfy invariant M32:
// both sets agree, and the newest record of each chain is still stored.
func (m *Machine) keepsChains(g *group, e *ends) bool {
	key := partitionKey{g.topic, op.ResultsPartition}
	trimmed, last := m.topics.front(key).trimmed, m.topics.lastSeq(key.topic, key.partition)
	for x := range e.sets[setResultsByAge].From(0) {
		if x.Key <= uint64(trimmed) || x.Key > uint64(last) || e.detail(setResults, op.Sequence(x.Value)) != x.Key {
			return false
		}
	}
	return e.sets[setResults].Len() == e.sets[setResultsByAge].Len()
}

// Newest returns the record of op.ResultsPartition at which the search
// for the result of job seq begins. It returns 0 if no job of the same block
// has a result. Group id must exist.
func (v ResultView) Newest(id op.GroupID, p op.PartitionID, seq op.Sequence) op.Sequence {
	if e := v.m.groups.find(id).ends(p); e != nil {
		return e.newestResult(seq)
	}
	return 0
}

// Chains returns how much of ResultChainsMax is used.
func (v ResultView) Chains() int { return v.m.ends.chains }

// KeepFinished returns the setting keep_finished_ms in force for group id,
// which must exist.
func (v ResultView) KeepFinished(id op.GroupID) op.LogMillis {
	return v.m.keepFinished(v.m.groups.find(id))
}
