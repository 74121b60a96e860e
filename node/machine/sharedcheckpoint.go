package machine

import "github.com/mortarmq/mortarmq/node/op"

// appendShared appends the small records that a shared group has beside its
// cursor of a partition, and calls set for each large part. It returns the
// number of records. Those of the whole group go with partition 0.
func appendShared(b []byte, g *group, p op.PartitionID, c *cursor, set func(tag byte, p op.PartitionID, s *pairSet)) (_ []byte, records uint64) {
	if g.shared == nil {
		return b, 0
	}
	add := func(tag byte, p op.PartitionID, pair keyValue) {
		b = appendPairs(b, tag, uint16(g.id), p, []keyValue{pair})
		records++
	}
	if c.deferred != nil {
		set(tagRuns, p, &c.deferred.runs.pairs)
	}
	if l := g.shared.queueIndex(p); l != nil {
		set(tagJobTags, p, &l.tags)
		if l.plainTo != 0 {
			add(tagPlainTo, p, keyValue{key: uint64(l.plainTo)})
		}
	}
	g.names(p).eachSet(p, set)
	for which, l := range g.shared.limiters {
		if l != nil && p == 0 {
			add(tagRate, op.PartitionID(which), keyValue{l.rate.interval, l.rate.burst})
			set(tagTATs, op.PartitionID(which), &l.byKey)
			set(tagMeters, op.PartitionID(which), &l.details)
		}
	}
	return b, records
}

// shared reads a record of appendShared.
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
			return damaged("record %d of partition %d of group %d has %d, %d", tag, p, id, pair.key, pair.value)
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
		q.c.deferred.runs.pairs.add(p)
		q.c.deferred.runs.jobs += r.len()
		return 0 < r.first && r.first <= r.last && r.tag.priority.Valid()
	case tagJobTags:
		q.addTag(op.Sequence(p.key), unpackTag(p.value))
		return unpackTag(p.value).priority.Valid()
	case tagPlainTo:
		q.plainTo = op.Sequence(p.key)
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
		l.rate = rate{p.key, p.value}
	case tagTATs:
		l.replace(keyID(p.key), meter{}, meter{tat: p.value})
	default:
		l.details.add(p)
	}
	q.m.shared.count(q.g, tally{tats: l.len() - size}, 1)
	return true
}

// finishQueueIndex rebuilds the queueIndex of a shared group's cursor.
func (l *loader) finishQueueIndex(g *group, p op.PartitionID) {
	c := g.cursors.find(p)
	switch {
	case g.shared == nil || c.count == 0 && c.deferred == nil:
	case g.shared.parks:
		l.m.changeQueue(g, p).rebuildParking()
	default:
		l.m.changeQueue(g, p).rebuild()
	}
}
