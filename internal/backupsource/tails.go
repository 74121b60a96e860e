package backupsource

import (
	"cmp"
	"context"
	"io"
	"iter"
	"slices"

	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
)

// Partition names a partition of a topic.
type Partition struct {
	Topic op.TopicID
	ID    op.PartitionID
}

// Tails has the records of a checkpoint that follow those in its segments.
type Tails map[Partition]format.Tail

// Add adds a block of tails. Those of one partition follow each other.
func (all Tails) Add(b []byte) error {
	for len(b) > 0 {
		t, size, err := format.DecodeTail(b)
		if err != nil {
			return err
		}
		key := Partition{t.Topic, t.Partition}
		joined, isKnown := all[key]
		if !isKnown || t.Gone() {
			joined.Position = t.Position
		}
		joined.Shared = append(joined.Shared, t.Shared...)
		joined.Records = append(joined.Records, t.Records...)
		all[key] = joined
		b = b[size:]
	}
	return nil
}

// readTails reads them from the log's checkpoint.
func (s *Source) readTails(ctx context.Context, checkpoint op.Number) (Tails, error) {
	path := format.LogCheckpointName(checkpoint)
	var file []byte
	for size := int64(1); int64(len(file)) < size; {
		data, total, err := s.Read(ctx, path, int64(len(file)), s.buf)
		if err != nil {
			return nil, err
		}
		if len(data) == 0 {
			return nil, s.damaged(path, int64(len(file)), io.ErrUnexpectedEOF)
		}
		file, size = append(file, data...), total
	}

	h, err := format.DecodeCheckpointHeader(file, format.LogCheckpointMagic)
	if err != nil {
		return nil, s.damaged(path, 0, err)
	}
	tails := Tails{}
	for at := format.CheckpointHeaderSize; ; {
		k, size, err := format.DecodeBlock(file[at:], h.Seed())
		if err == nil && k.Kind == format.BlockTails {
			err = tails.Add(k.Payload)
		}
		if err != nil {
			return nil, s.damaged(path, int64(at), err)
		}
		if k.Kind == format.BlockEnd {
			return tails, nil
		}
		at += size
	}
}

// sample is the last record of a partition.
type sample struct {
	after     format.Position // where its tail begins
	sequence  op.Sequence
	timestamp uint64
}

// samplesMax bounds the reads of a comparison. The newest records are the
// likeliest to have come after a directory was copied.
const samplesMax = 16

// newestSamples returns the last records of the tails that were written last.
func (s *Source) newestSamples(ctx context.Context, tails Tails) ([]sample, error) {
	var samples []sample
	var shared []format.Tail
	for _, t := range tails {
		if last, ok := lastRecord(t.Records); ok && !t.Gone() {
			samples = append(samples, sample{t.Position, last.Sequence, last.Timestamp})
		} else if len(t.Shared) > 0 && !t.Gone() {
			shared = append(shared, t)
		}
	}
	slices.SortFunc(samples, func(a, b sample) int { return cmp.Compare(b.timestamp, a.timestamp) })
	samples = samples[:min(len(samples), samplesMax)]

	lastShared := func(t format.Tail) format.SharedTail { return t.Shared[len(t.Shared)-1] }
	slices.SortFunc(shared, func(a, b format.Tail) int { return cmp.Compare(lastShared(b).Segment, lastShared(a).Segment) })
	for _, t := range shared[:min(len(shared), samplesMax)] {
		records, err := s.readShared(ctx, lastShared(t))
		if err != nil {
			return nil, err
		}
		if last, ok := lastRecord(records); ok {
			samples = append(samples, sample{t.Position, last.Sequence, last.Timestamp})
		}
	}
	return samples, nil
}

// readShared lends the records of a shared tail, or the first of them.
func (s *Source) readShared(ctx context.Context, t format.SharedTail) ([]byte, error) {
	path := format.PartitionDir(format.SharedTopic, t.Segment) + "/" + format.SegmentName(1, format.SegmentSuffix)
	records, _, err := s.Read(ctx, path, int64(t.Offset), s.buf[:min(len(s.buf), int(t.Length))])
	return records, err
}

// lookFor says whether a later checkpoint has the record of a sample.
func (s *Source) lookFor(ctx context.Context, want sample, tails Tails) (_ Relation, err error) {
	t, ok := tails[Partition{want.after.Topic, want.after.Partition}]
	if !ok || t.Gone() || t.Generation != want.after.Generation || want.sequence <= t.Removed {
		return Undecided, nil // it was removed since
	}
	records := t.Records
	shared := slices.IndexFunc(t.Shared, func(x format.SharedTail) bool { return x.Last >= want.sequence })
	last, _ := lastRecord(records)
	switch {
	case want.sequence <= t.Last:
		base := max(want.after.Base, 1)
		path := t.Dir() + "/" + format.SegmentName(base, format.SegmentSuffix)
		if base <= t.Removed || t.Gaps != "" && base != t.Base {
			return Undecided, nil // that file may be gone
		}
		records, _, err = s.Read(ctx, path, max(want.after.Offset, format.SegmentHeaderSize), s.buf)
		if err != nil {
			// It need not exist. If it must, the backup will fail.
			return Undecided, ctx.Err()
		}
	case shared >= 0:
		records, err = s.readShared(ctx, t.Shared[shared])
	case last.Sequence < want.sequence:
		return Diverged, nil
	}

	for r := range recordsIn(records) {
		if r.Sequence == want.sequence && r.Timestamp == want.timestamp {
			return Continued, nil
		} else if r.Sequence == want.sequence {
			return Diverged, nil
		}
	}
	return Undecided, err
}

// recordsIn returns the whole records at the front of b.
func recordsIn(b []byte) iter.Seq[format.Record] {
	return func(yield func(format.Record) bool) {
		for {
			r, size, err := format.DecodeRecord(b)
			if err != nil || !yield(r) {
				return
			}
			b = b[size:]
		}
	}
}

func lastRecord(b []byte) (last format.Record, ok bool) {
	for r := range recordsIn(b) {
		last, ok = r, true
	}
	return last, ok
}
