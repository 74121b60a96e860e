package machine

import (
	"fmt"

	"github.com/mortarmq/mortarmq/node/op"
)

// Records of the log checkpoint. Its end counts both as dedup windows.
//
//	timetable     topic 2, revision 8, jobs 8, skipped 8, missed 8
//	schedule      topic 2, jobs 8, skipped 8, of the last job: partition 2,
//	              sequence 8, time 8; then an op.ScheduleChange that sets it,
//	              with its revision, next time, passed time, missed count, user
const (
	tagTimetable byte = 70
	tagSchedule  byte = 71
)

// frozenTimetable is what a checkpoint still has to encode of a timetable.
type frozenTimetable struct {
	topic     op.TopicID
	header    []byte // its own record
	schedules []*Schedule
}

// freeze returns all timetables as they are now.
func (ts *timetables) freeze() (all []frozenTimetable) {
	for front := range ts.fronts.From(0) {
		t := ts.byTopic[op.TopicID(front.Value)]
		t.frozen = true
		all = append(all, frozenTimetable{t.topic, t.appendHeader(nil), t.byName})
	}
	return all
}

func (t *timetable) appendHeader(b []byte) []byte {
	b, at := beginRecord(b, tagTimetable)
	b = putU64(putU16(b, uint16(t.topic)), t.revision)
	return endRecord(putU64(putU64(putU64(b, t.counts.Jobs), t.counts.Skipped), t.counts.Missed), at)
}

func appendScheduleRecord(b []byte, topic op.TopicID, s *Schedule) []byte {
	b, at := beginRecord(b, tagSchedule)
	b = putU64(putU64(putU16(b, uint16(topic)), s.Counts.Jobs), s.Counts.Skipped)
	b = putU64(putU64(putU16(b, uint16(s.LastJob.Partition)), uint64(s.LastJob.Sequence)), s.LastJob.Time)
	c := op.ScheduleChange{
		Action: op.ScheduleSet, Name: s.Name, Spec: *s.ScheduleSpec, Revision: s.Revision, Next: s.Next, Time: s.Passed, Missed: s.Counts.Missed, User: s.user,
	}
	return endRecord(c.Append(b), at)
}

// walkTimetables encodes the timetables that were frozen at BeginCheckpoint.
func (c *checkpoint) walkTimetables(b []byte, limit int) []byte {
	for len(c.timetables) > 0 && c.visit(b, limit) {
		c.counts[PieceLog][1]++
		t := &c.timetables[0]
		if len(t.schedules) > 0 {
			b = appendScheduleRecord(b, t.topic, t.schedules[0])
			c.left -= 1 + t.schedules[0].bytes()/64 // a visit stands for that many bytes
			t.schedules = t.schedules[1:]
			continue
		}
		b = append(b, t.header...)
		c.timetables[0], c.timetables = frozenTimetable{}, c.timetables[1:]
	}
	return b
}

// digest calls write with the record of each timetable and schedule.
func (ts *timetables) digest(write func([]byte)) {
	var b []byte
	for front := range ts.fronts.From(0) {
		t := ts.byTopic[op.TopicID(front.Value)]
		write(t.appendHeader(b[:0]))
		for _, s := range t.byName {
			b = appendScheduleRecord(b[:0], t.topic, s)
			write(b)
		}
	}
}

// timetable loads a record of either tag.
func (l *loader) timetable(tag byte, r *reader) error {
	ts, id := &l.m.timetables, op.TopicID(r.u16())
	if topic, dlq := l.m.topics.find(id); topic == nil || dlq != 0 {
		return damaged("schedules of topic %d, which is not in the metadata", id)
	}
	t := ts.ensure(id)
	if tag == tagTimetable {
		t.revision, t.counts = r.u64(), ScheduleCounts{r.u64(), r.u64(), r.u64()}
		return nil
	}

	counts := ScheduleCounts{Jobs: r.u64(), Skipped: r.u64()}
	last := ScheduledJob{op.PartitionID(r.u16()), op.Sequence(r.u64()), r.u64()}
	c, ok := op.DecodeScheduleChange(r.take(len(r.b)))
	if !ok || ts.find(id, c.Name) != nil || t.byRevision[c.Revision] != nil {
		return damaged("schedule %q of topic %d", c.Name, id)
	}
	counts.Missed = c.Missed
	s := &Schedule{Name: c.Name, ScheduleSpec: new(c.Spec), Revision: c.Revision, Next: c.Next, Passed: c.Time, Counts: counts, LastJob: last, user: c.User}
	ts.replace(t, s.Name, s)
	return nil
}

// checkTimetables verifies M30 and the invariant of timetables.
func (m *Machine) checkTimetables() error {
	ts := &m.timetables
	count, bytes := 0, 0
	recounted := timetables{shares: map[uint32]scheduleShare{}}
	for front := range ts.fronts.From(0) {
		t := ts.byTopic[op.TopicID(front.Value)]
		if topic, _ := m.topics.find(op.TopicID(front.Value)); topic == nil || t == nil || t.front() != front || t.byNext.Len() != len(t.byName) {
			return fmt.Errorf("machine: the schedules of topic %d do not fit together", front.Value)
		}
		for _, s := range t.byName {
			listed := t.byNext.Has(s.turn()) && t.byRevision[s.Revision] == s && s.Revision <= t.revision
			advances := s.Next == 0 || s.Next > s.Passed
			if !listed || !advances || s.LastJob.Sequence > m.topics.lastSeq(t.topic, s.LastJob.Partition) {
				return fmt.Errorf("machine: M30: schedule %q of topic %d", s.Name, t.topic)
			}
			recounted.addToShare(s, 1)
			count++
			bytes += s.bytes()
		}
	}
	same := len(recounted.shares) == len(ts.shares)
	for user, share := range recounted.shares { // order-free: only compares
		same = same && ts.shares[user] == share
	}
	if !same {
		return fmt.Errorf("machine: the shares of schedules are %v, and %v counted", recounted.shares, ts.shares)
	}
	if count != ts.count || bytes != ts.bytes || ts.fronts.Len() != len(ts.byTopic) {
		return fmt.Errorf("machine: %d schedules of %d bytes, %d of %d counted", count, bytes, ts.count, ts.bytes)
	}
	return nil
}
