package op

import (
	"encoding/binary"

	"github.com/mortarmq/mortarmq/wire"
)

// ScheduleSpec is what a user says of a schedule. Only the leader reads Cron
// and Zone: Apply compares them, and no more.
type ScheduleSpec struct {
	Cron, Zone   string
	EveryMillis  uint64 // if there is no Cron
	SkipMissed   bool   // no job stands for the missed occurrences
	AllowOverlap bool   // an occurrence gets a job though the last one has not started, and it does not wait for that

	// Of each job.
	Priority            wire.Priority
	Key, Headers, Value string
}

// SameTimes reports whether two specs have the same rule for their occurrences.
func (s *ScheduleSpec) SameTimes(other *ScheduleSpec) bool {
	return s.Cron == other.Cron && s.Zone == other.Zone && s.EveryMillis == other.EveryMillis
}

// ScheduleAction is what an op does to a schedule.
type ScheduleAction uint8

// The actions, with the fields of ScheduleChange that they use beside Name.
// Their numbers are on disk. A Publish has the last two, and KindSchedule the
// others.
const (
	ScheduleSet    ScheduleAction = iota + 1 // Spec, Next: unless the times stay the same
	ScheduleDelete                           // -
	SchedulePause                            // -
	ScheduleResume                           // Revision, Next
	ScheduleMiss                             // Revision, Time, Missed, Next: Missed occurrences, up to Time, get no job
	ScheduleFire                             // likewise, but the occurrence at Time gets the job, and is not in Missed
	ScheduleRun                              // Time: the job belongs to no occurrence
)

// ScheduleChange is the content of Op.Schedule. Times are Unix ms.
//
//	offset size field
//	     0    1 action
//	     1    8 revision
//	     9    8 time
//	    17    8 missed
//	    25    8 next
//	    33    8 every, ms
//	    41    1 bits: 1 skip missed, 2 allow overlap, 4 has a tail
//	    42    1 priority
//	    43      name, cron, zone, key, headers, value: each with a length of 2
//	        8 the tail, unless it is zero: user 4, skipped 4
type ScheduleChange struct {
	Action   ScheduleAction
	Name     string
	Revision uint64 // of the schedule that the leader has planned from
	Time     uint64
	Missed   uint64
	Next     uint64
	Spec     ScheduleSpec

	// These are 0 before version 6.
	User    uint32 // of a set: the share of the user who asks
	Skipped uint32 // of a fire: the occurrences between the missed ones and Time
}

const (
	scheduleFixed = 43
	scheduleTexts = 6
	scheduleTail  = 8

	bitSkipMissed   = 1
	bitAllowOverlap = 2
	bitScheduleTail = 4
)

func (c *ScheduleChange) texts() [scheduleTexts]*string {
	return [...]*string{&c.Name, &c.Spec.Cron, &c.Spec.Zone, &c.Spec.Key, &c.Spec.Headers, &c.Spec.Value}
}

// Append appends the encoding of c. No text has more than 65535 bytes.
func (c *ScheduleChange) Append(b []byte) []byte {
	b = append(b, byte(c.Action))
	for _, n := range [...]uint64{c.Revision, c.Time, c.Missed, c.Next, c.Spec.EveryMillis} {
		b = binary.BigEndian.AppendUint64(b, n)
	}
	bits := byte(0)
	if c.Spec.SkipMissed {
		bits |= bitSkipMissed
	}
	if c.Spec.AllowOverlap {
		bits |= bitAllowOverlap
	}
	if c.User != 0 || c.Skipped != 0 {
		bits |= bitScheduleTail
	}
	b = append(b, bits, byte(c.Spec.Priority))
	for _, text := range c.texts() {
		b = append(binary.BigEndian.AppendUint16(b, uint16(len(*text))), *text...)
	}
	if bits&bitScheduleTail != 0 {
		b = binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(b, c.User), c.Skipped)
	}
	return b
}

// DecodeScheduleChange returns a copy of what b says, or false if Append has
// not written b.
func DecodeScheduleChange(b []byte) (c ScheduleChange, ok bool) {
	texts, ok := splitSchedule(b)
	if !ok {
		return c, false
	}
	c.Action = ScheduleAction(b[0])
	for i, n := range [...]*uint64{&c.Revision, &c.Time, &c.Missed, &c.Next, &c.Spec.EveryMillis} {
		*n = binary.BigEndian.Uint64(b[1+8*i:])
	}
	c.Spec.SkipMissed = b[41]&bitSkipMissed != 0
	c.Spec.AllowOverlap = b[41]&bitAllowOverlap != 0
	c.Spec.Priority = wire.Priority(b[42])
	for i, text := range c.texts() {
		*text = string(texts[i])
	}
	if b[41]&bitScheduleTail != 0 {
		tail := b[len(b)-scheduleTail:]
		c.User, c.Skipped = binary.BigEndian.Uint32(tail), binary.BigEndian.Uint32(tail[4:])
	}
	return c, true
}

// splitSchedule checks an encoded ScheduleChange, and returns its texts.
func splitSchedule(b []byte) (texts [scheduleTexts][]byte, ok bool) {
	if len(b) < scheduleFixed || b[0] == 0 || ScheduleAction(b[0]) > ScheduleRun {
		return texts, false
	}
	if b[41] > bitSkipMissed|bitAllowOverlap|bitScheduleTail || !wire.Priority(b[42]).Valid() {
		return texts, false
	}
	hasTail := b[41]&bitScheduleTail != 0
	b = b[scheduleFixed:]
	for i := range texts {
		if len(b) < 2 || len(b)-2 < int(binary.BigEndian.Uint16(b)) {
			return texts, false
		}
		end := 2 + int(binary.BigEndian.Uint16(b))
		texts[i], b = b[2:end], b[end:]
	}
	if hasTail {
		return texts, len(b) == scheduleTail && binary.BigEndian.Uint64(b) != 0
	}
	return texts, len(b) == 0
}

// fitsSchedule reports whether an op of this kind may have b as its Schedule.
func (o *Op) fitsSchedule(b []byte) bool {
	if _, ok := splitSchedule(b); !ok {
		return false
	}
	if ScheduleAction(b[0]) >= ScheduleFire {
		return o.Kind == KindPublish
	}
	return o.Kind == KindSchedule
}

// Op returns the op that makes the change to a schedule of a topic. The caller
// gives a Publish its record.
func (c *ScheduleChange) Op(topic TopicID) Op {
	o := Op{Kind: KindSchedule, Topic: topic, Schedule: c.Append(nil)}
	if c.Action >= ScheduleFire {
		o.Kind = KindPublish
	}
	return o
}

// ScheduleChange returns a copy of what the op does to a schedule. Its Action
// is 0 if it does nothing.
func (o *Op) ScheduleChange() ScheduleChange {
	c, _ := DecodeScheduleChange(o.Schedule)
	return c
}
