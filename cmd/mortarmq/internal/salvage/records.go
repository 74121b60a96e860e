package salvage

import (
	"cmp"
	"encoding/binary"
	"errors"
	"iter"
	"maps"
	"slices"

	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
)

// partitionKey is a topic's id in its upper half, and a partition in its lower.
// That is also the key of a record in a shared segment.
type partitionKey uint32

func keyOf(t op.TopicID, p op.PartitionID) partitionKey { return partitionKey(t)<<16 | partitionKey(p) }

// run is records of one partition that follow each other in a file.
type run struct {
	path   string
	first  op.Sequence
	offset int    // in the file; of a tail, that of its block
	data   []byte // nil for a segment, which is read when it is its turn
}

// runs are all places that have records, by partition.
type runs map[partitionKey][]run

// addTail adds records that do not lie in a segment of their own.
func (r runs) addTail(key partitionKey, path string, offset int, data []byte) {
	if first, _, err := format.DecodeRecord(data); err == nil {
		r[key] = append(r[key], run{path: path, first: first.Sequence, offset: offset, data: data})
	}
}

// reportRecords reports each record once, by topic, partition and sequence.
func (s *salvager) reportRecords() error {
	all := runs{}
	s.findSegments(all)
	s.findTails(all)
	for _, key := range slices.Sorted(maps.Keys(all)) {
		slices.SortFunc(all[key], func(a, b run) int { return cmp.Compare(a.first, b.first) })
		var last op.Sequence
		for _, r := range all[key] {
			for _, rec := range s.records(r) {
				if rec.Sequence <= last {
					continue
				}
				last = rec.Sequence
				m := Message{
					TopicID: op.TopicID(key >> 16), Partition: op.PartitionID(key), Sequence: rec.Sequence, Timestamp: rec.Timestamp,
					ProducerID: rec.ProducerID, ProducerSeq: rec.ProducerSeq, Key: rec.Key, Value: rec.Value, Headers: rec.Headers,
				}
				s.countRecord(&m)
				if err := s.report(&m); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// findSegments adds the segments of all partitions, and the tails that lie in
// shared segments.
func (s *salvager) findSegments(all runs) {
	for _, topic := range s.numbered(format.TopicsDir, "") {
		for _, part := range s.numbered(format.TopicsDir, topic.name) {
			id, partition := op.TopicID(topic.number), op.PartitionID(part.number)
			dir := format.PartitionDir(id, partition)
			for _, e := range s.list(dir) {
				base, index, ok := format.ParseSegmentName(e.Name)
				if !ok || index {
					continue
				}
				segment := run{path: dir + "/" + e.Name, first: base, offset: format.SegmentHeaderSize}
				if id != format.SharedTopic {
					all[keyOf(id, partition)] = append(all[keyOf(id, partition)], segment)
					continue
				}
				for at, rec := range s.records(segment) {
					if len(rec.Key) == 4 {
						all.addTail(partitionKey(binary.BigEndian.Uint32(rec.Key)), segment.path, at, rec.Value)
					}
				}
			}
		}
	}
}

// numberedDir is the directory of a topic or of a partition.
type numberedDir struct {
	name   string
	number uint16
}

// numbered returns the directories in parent/name that have a number as name.
func (s *salvager) numbered(parent, name string) (dirs []numberedDir) {
	if name != "" {
		parent += "/" + name
	}
	for _, e := range s.list(parent) {
		if n, ok := format.ParseNumber(e.Name); ok && e.Dir && n < 1<<16 {
			dirs = append(dirs, numberedDir{e.Name, uint16(n)})
		}
	}
	return dirs
}

var errMissing = errors.New("the file is missing")

// findTails adds the tails of all log checkpoints. An earlier one may have
// tails that the newest one only refers to.
func (s *salvager) findTails(all runs) {
	named := s.super.CheckpointOp == 0
	for _, e := range s.list(format.CheckpointsDir) {
		if number, cursor, ok := format.ParseCheckpointName(e.Name); ok && !cursor {
			named = named || number == s.super.CheckpointOp
			s.readTails(all, format.LogCheckpointName(number))
		}
	}
	if !named {
		s.lose(format.LogCheckpointName(s.super.CheckpointOp), 0, errMissing)
	}
}

// readTails adds the tails of one log checkpoint.
func (s *salvager) readTails(all runs, path string) {
	b := s.read(path, wholeFile)
	h, err := format.DecodeCheckpointHeader(b[:min(len(b), format.CheckpointHeaderSize)], format.LogCheckpointMagic)
	if err != nil {
		s.lose(path, 0, err)
		return
	}
	// A record may go on in the next tail of its partition, so they are joined.
	joined := map[partitionKey]run{}
	for at := format.CheckpointHeaderSize; ; {
		block, size, err := format.DecodeBlock(b[at:], h.Seed())
		if err != nil {
			s.lose(path, at, err)
			// Only the length of the damaged block leads to the next one.
			if size, err = format.BlockSize(b[at:]); err != nil || at+size > len(b) {
				break
			}
			at += size
			continue
		}
		if block.Kind == format.BlockEnd {
			break
		}
		for key, records := range tailsOf(block) {
			r := joined[key]
			r.offset = cmp.Or(r.offset, at)
			r.data = append(r.data, records...)
			joined[key] = r
		}
		at += size
	}
	for key, r := range joined {
		all.addTail(key, path, r.offset, r.data)
	}
}

// tailsOf yields the records in a block of a log checkpoint.
func tailsOf(block format.Block) iter.Seq2[partitionKey, []byte] {
	return func(yield func(partitionKey, []byte) bool) {
		if block.Kind == format.BlockHeld { // format version 1
			if h, err := format.DecodeHeld(block.Payload); err == nil {
				yield(keyOf(h.Topic, h.Partition), h.Records)
			}
		}
		for b := block.Payload; block.Kind == format.BlockTails && len(b) > 0; {
			t, size, err := format.DecodeTail(b)
			if err != nil || !yield(keyOf(t.Topic, t.Partition), t.Records) {
				return
			}
			b = b[size:]
		}
	}
}

// records yields the whole records of a run, with their offsets in the file.
func (s *salvager) records(r run) iter.Seq2[int, format.Record] {
	return func(yield func(int, format.Record) bool) {
		b := r.data
		if b == nil {
			b = s.read(r.path, wholeFile)
			b = b[min(r.offset, len(b)):]
		}
		next := r.first
		for at := 0; at < len(b); {
			rec, size, err := format.DecodeRecord(b[at:])
			if err != nil {
				s.lose(r.path, r.offset+at, err)
				at += skipDamage(b[at:], next)
				continue
			}
			if !yield(r.offset+at, rec) {
				return
			}
			next = rec.Sequence + 1
			at += size
		}
	}
}

// skipDamage returns the offset of the first whole record in b after a damaged
// one with the sequence lost, or the length of b.
func skipDamage(b []byte, lost op.Sequence) int {
	const sequenceAt = 16 // in a record
	for at := format.RecordHeaderSize; at+format.RecordHeaderSize <= len(b); at++ {
		// Most offsets fail this test, which is much cheaper than a checksum.
		sequence := op.Sequence(binary.BigEndian.Uint64(b[at+sequenceAt:]))
		if sequence <= lost || sequence > lost+op.Sequence(at/format.RecordHeaderSize) {
			continue
		}
		if _, _, err := format.DecodeRecord(b[at:]); err == nil {
			return at
		}
	}
	return len(b)
}
