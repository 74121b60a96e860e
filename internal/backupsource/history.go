package backupsource

import (
	"context"
	"io"

	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
)

// History is what a checkpoint shows of the entries that led to it.
//
// A copy of a data directory has the ids of the original, so only its entries
// tell the two apart. The metadata log has some of them, with the first of each
// epoch, back to its snapshot. The tails have the last records.
type History struct {
	// Files serves the checkpoint. Relate may read more of it.
	Files *Source

	checkpoint entry
	hash       op.Hash
	metadata   []entry // oldest first
	tails      Tails   // nil until they are read
}

// entry identifies an entry of the log. It is the same on all nodes.
type entry struct {
	number op.Number
	epoch  op.Epoch
	time   op.LogMillis
	// isByClient says that a client chose its time. Two copies may write the
	// other entries alike: log time stands still while a broker is down.
	isByClient bool
}

// Relation says whether one of two checkpoints continues the other.
type Relation int

// The relations, from the worst to the best.
const (
	Diverged  Relation = iota
	Undecided          // the records that would tell are gone
	Continued
)

// History reads the metadata log of a checkpoint. After an error, the result
// has only what the superblock says.
func (s *Source) History(ctx context.Context, sb *format.Superblock, metadataFirst uint64) (*History, error) {
	h := &History{Files: s, checkpoint: entry{number: sb.CheckpointOp, epoch: sb.CheckpointEpoch}, hash: sb.CheckpointHash}
	var all []entry
	for next := metadataFirst; next < sb.MetadataRecords && sb.SnapshotRecords < sb.MetadataRecords; {
		// A file is named after its first record.
		entries, err := s.readMetadata(ctx, format.MetadataName(next), sb.MetadataRecords-next)
		if err != nil {
			return h, err
		}
		all = append(all, entries...)
		next += uint64(len(entries))
	}
	h.metadata = all
	return h, nil
}

// readMetadata returns at least one record of a file, and at most countMax.
func (s *Source) readMetadata(ctx context.Context, path string, countMax uint64) (entries []entry, err error) {
	var rest []byte // read, and not yet decoded
	at := int64(format.MetadataHeaderSize)
	for uint64(len(entries)) < countMax {
		r, size, decodeErr := format.DecodeMetadataRecord(rest)
		if decodeErr == nil {
			var o op.Op
			_, _ = o.Decode(r.Op) // whoever loads the checkpoint reports that
			entries = append(entries, entry{r.Number, r.Epoch, r.LogTime, o.Kind == op.KindJoin || o.Kind == op.KindTopicCreate})
			rest = rest[size:]
			at += int64(size)
			continue
		}
		if len(rest) > format.MetadataRecordHeaderSize+format.MetadataRecordBytesMax {
			return nil, s.damaged(path, at, decodeErr)
		}
		data, _, err := s.Read(ctx, path, at+int64(len(rest)), s.buf)
		switch {
		case err != nil:
			return nil, err
		case len(data) > 0:
			rest = append(rest, data...)
		case len(rest) > 0:
			return nil, s.damaged(path, at, decodeErr)
		case len(entries) == 0:
			return nil, s.damaged(path, at, io.ErrUnexpectedEOF)
		default:
			return entries, nil
		}
	}
	return entries, nil
}

// Relate compares the histories of two checkpoints of one cluster, in any
// order.
func Relate(ctx context.Context, earlier, later *History) (Relation, error) {
	if earlier.checkpoint.number > later.checkpoint.number {
		earlier, later = later, earlier
	}
	byMetadata := relateMetadata(earlier, later)
	if byMetadata == Diverged || earlier.checkpoint.number == later.checkpoint.number {
		return byMetadata, nil
	}
	// Equal metadata is no proof: clients that wait for a broker can reach two
	// copies in the same millisecond of log time.
	byRecords, err := relateRecords(ctx, earlier, later)
	if byRecords == Undecided {
		return byMetadata, err
	}
	return byRecords, err
}

func relateMetadata(earlier, later *History) Relation {
	end := earlier.checkpoint
	switch {
	case end.number == later.checkpoint.number && earlier.hash == later.hash:
		return Continued
	case end.number == later.checkpoint.number || end.epoch > later.checkpoint.epoch:
		return Diverged
	}
	known := map[entry]bool{}
	for _, e := range later.metadata {
		// Epochs never fall along one log.
		if e.number <= end.number && e.epoch > end.epoch || e.number >= end.number && e.epoch < end.epoch {
			return Diverged
		}
		known[e] = true
	}

	// Two copies may each have begun an epoch with the same number.
	relation := Undecided
	for _, e := range earlier.metadata {
		switch {
		case known[e] && e.isByClient && e.epoch == end.epoch:
			relation = Continued
		case !known[e] && len(later.metadata) > 0 && e.number > later.metadata[0].number:
			return Diverged
		}
	}
	return relation
}

// relateRecords looks for the last records of earlier in later.
func relateRecords(ctx context.Context, earlier, later *History) (_ Relation, err error) {
	for _, h := range []*History{later, earlier} {
		if h.tails != nil {
			continue
		}
		h.tails, err = h.Files.readTails(ctx, h.checkpoint.number)
		if err != nil {
			return Undecided, err
		}
	}
	samples, err := earlier.Files.newestSamples(ctx, earlier.tails)
	if err != nil {
		return Undecided, err
	}
	relation := Undecided
	for _, sample := range samples {
		found, err := later.Files.lookFor(ctx, sample, later.tails)
		if err != nil || found == Diverged {
			return found, err
		}
		relation = max(relation, found)
	}
	return relation, nil
}
