package machine

import "github.com/mortarmq/mortarmq/node/op"

func (g *group) encodeIndex(p op.PartitionID, w *tableWriter) {
	if c := g.cursors.Find(p); c != nil && c.deferred != nil {
		w.addSet(tagRuns, p, &c.deferred.runs.pairs)
	}
	if l := g.shared.queueIndex(p); l != nil {
		w.addSet(tagJobTags, p, &l.tags)
		if l.plainTo != 0 {
			w.addPair(tagPlainTo, g.id, p, keyValue{Key: uint64(l.plainTo)})
		}
	}
}

// encodeRates encodes the limiters of the whole group with partition 0.
func (g *group) encodeRates(p op.PartitionID, w *tableWriter) {
	for which, l := range g.shared.limiters {
		if l != nil && p == 0 {
			w.addPair(tagRate, g.id, op.PartitionID(which), keyValue{l.rate.interval, l.rate.burst})
			w.addSet(tagTATs, op.PartitionID(which), &l.byKey)
			w.addSet(tagMeters, op.PartitionID(which), &l.details)
		}
	}
}

// shared reads a record of encodeIndex or encodeRates.
func (l *loader) shared(tag byte, r *reader) error {
	id, p := r.ids()
	g, which := l.m.groups.find(op.GroupID(id)), 0
	if tag == tagRate || tag == tagTATs || tag == tagMeters {
		which, p = int(p), 0
	}
	if g == nil || g.shared == nil || g.shared.parks || uint16(p) >= g.partitions || which >= limiterCount {
		return damaged("record %d of partition %d of group %d, which has no index", tag, p, id)
	}
	q := l.m.changeQueue(g, p)
	for len(r.b) > 0 && !r.bad {
		if pair := (keyValue{r.u64(), r.u64()}); !q.load(tag, which, pair) {
			return damaged("record %d of partition %d of group %d has %d, %d", tag, p, id, pair.Key, pair.Value)
		}
	}
	return nil
}

// load adds one pair of a record, and reports whether it is valid.
func (q queue) load(tag byte, which int, p keyValue) bool {
	switch tag {
	case tagRuns:
		r := runOf(p)
		if q.c.deferred == nil {
			q.c.deferred = &deferred{}
		}
		q.c.deferred.runs.pairs.Add(p)
		q.c.deferred.runs.jobs += r.len()
		return 0 < r.first && r.first <= r.last && r.tag.priority.Valid()
	case tagJobTags:
		q.addTag(op.Sequence(p.Key), unpackTag(p.Value))
		return unpackTag(p.Value).priority.Valid()
	case tagPlainTo:
		q.plainTo = op.Sequence(p.Key)
		return true
	}

	limiters := &q.g.shared.limiters
	if limiters[which] == nil {
		limiters[which] = &limiter{}
	}
	l := limiters[which]
	size := l.len()
	switch tag {
	case tagRate:
		l.rate = rate{p.Key, p.Value}
	case tagTATs:
		l.replace(keyID(p.Key), meter{}, meter{tat: p.Value})
	default:
		l.details.Add(p)
	}
	q.m.shared.count(q.g, tally{tats: l.len() - size}, 1)
	return true
}

// finishQueueIndex rebuilds the queueIndex of a shared group's cursor.
func (l *loader) finishQueueIndex(g *group, p op.PartitionID) {
	c := g.cursors.Find(p)
	switch {
	case c.count == 0 && c.deferred == nil:
	case g.shared.parks:
		l.m.changeQueue(g, p).rebuildParking()
	default:
		l.m.changeQueue(g, p).rebuild()
	}
}
