package backup

import (
	"context"
	"time"

	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
)

// Expiry counts the messages that retention by age will remove from a restored
// directory at its first start. Retention by size and retention_settled do not
// depend on the backup's age, and are not counted.
type Expiry struct {
	// Messages is how many messages and dead letters the directory has.
	Messages uint64
	// Removed is how many of those messages will be removed because of their
	// topics' own settings. Topics names these topics. Old segments above an
	// unsettled message may be removed in addition.
	Removed uint64
	Topics  []string
	// ByBroker is how many messages may or may not be removed, because their
	// topics do not set retention_ms or retention_force themselves. The
	// broker's configuration decides, and no backup contains it.
	ByBroker uint64
}

// Expires predicts what retention would remove if a broker started at now on
// dataDir, a directory that Restore has made.
func Expires(ctx context.Context, dataDir string, now time.Time) (e Expiry, err error) {
	sb, err := readSuperblock(dataDir)
	if err != nil {
		return e, err
	}
	s, err := loadState(dataDir, &sb)
	if err != nil {
		return e, err
	}
	for t, ok := s.view.NextTopic(0); ok; t, ok = s.view.NextTopic(t.ID) {
		before := e.Removed
		for p := range op.PartitionID(t.Partitions) {
			if err := e.add(ctx, s, t, p, now); err != nil {
				return e, err
			}
		}
		if e.Removed > before {
			e.Topics = append(e.Topics, t.Name)
		}
	}
	return e, nil
}

// add adds the messages of partition p of t to e. It follows the same rules as
// package retention.
func (e *Expiry) add(ctx context.Context, s *state, t machine.TopicView, p op.PartitionID, now time.Time) error {
	v, setting := s.view, op.SettingRetentionMillis
	own := v.TopicOverrides((t.ID - 1) | 1) // a .dlq topic (even id) uses its source topic's settings
	if t.IsTwin {
		setting = op.SettingDeadLetterRetention
	}
	gone, to := v.FirstSeq(t.ID, p)-1, v.LastSeq(t.ID, p)
	between := func(after, last op.Sequence) uint64 {
		return uint64(last-after) - v.Retention().GapSet(t.ID, p).Count(after+1, last)
	}
	e.Messages += between(gone, to)
	age := own.Get(setting, op.Unset)
	switch age {
	case op.Unset:
		e.ByBroker += between(gone, to)
		return nil
	case 0:
		return nil
	}
	force := own.Get(op.SettingRetentionForce, op.Unset)
	if force != 1 { // without retention_force, unsettled messages stay
		for _, g := range v.Readers(t.ID) {
			c, _ := v.Cursor(g, p)
			to = min(to, c.Floor)
		}
	}
	if force == op.Unset {
		e.ByBroker += between(to, v.LastSeq(t.ID, p))
	}
	_, _, logTime := v.Applied()
	for next, found := gone+1, false; next <= to; {
		if next, found = v.Retention().NextDueAfter(t.ID, p, next, to, int64(logTime)-int64(age)); found {
			to = next - 1
		}
	}
	if to <= gone {
		return nil
	}
	old, err := s.lastBefore(ctx, t.ID, p, now.UnixMilli()-int64(age))
	e.Removed += between(gone, max(min(old, to), gone))
	return err
}

// lastBefore returns the last record that was appended to a partition at or
// before a time in Unix ms, or 0 if there is none.
func (s *state) lastBefore(ctx context.Context, t op.TopicID, p op.PartitionID, at int64) (last op.Sequence, err error) {
	if log, _ := s.view.Partition(t, p); t%2 == 1 && int64(log.LastTimestamp) <= at {
		return log.LastSeq, nil // the whole partition is older, as in most old backups
	}
	err = s.eachRecord(ctx, t, p, func(rec *format.Record) bool {
		came := rec.Timestamp
		if e, err := format.DecodeEnvelope(rec.Envelope); err == nil {
			came = max(came, e.Time)
		}
		if int64(came) > at {
			return false
		}
		last = max(last, rec.Sequence)
		return true
	})
	return last, err
}
