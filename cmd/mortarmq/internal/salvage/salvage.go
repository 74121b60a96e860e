package salvage

import (
	"errors"
	"fmt"
	"io"

	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/format/verify"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
)

// Message is one message of a directory. Its slices are borrowed until the
// function that gets it returns.
type Message struct {
	Topic     string // "" if the topic is deleted or its name is lost
	TopicID   op.TopicID
	Partition op.PartitionID
	Sequence  op.Sequence // 0 if only the journal has the message
	Timestamp uint64      // Unix ms

	ProducerID, ProducerSeq uint64
	Key, Value, Headers     []byte
	Priority                wire.Priority
	OnlyGroup               []byte // as format.Record.OnlyGroup returns it
}

// salvager reads one directory.
type salvager struct {
	fs      verify.FS
	found   func(*Message) error
	skipped func(path string, offset int, why error)

	super   format.Superblock // zero if no slot is whole
	names   *topicNames
	journal []journalFile
	// inRecords has each message of the journal, and how many records equal it.
	inRecords map[identity]int
	// recordsLost is set if a record may have been unreadable. Then the whole
	// journal is reported, and not only the part after the checkpoint.
	recordsLost bool
}

// Messages calls found for each message in fs, and stops at its first error. It
// calls skipped for each place that it cannot read.
func Messages(fs verify.FS, found func(*Message) error, skipped func(path string, offset int, why error)) error {
	s := &salvager{fs: fs, found: found, skipped: skipped, inRecords: map[identity]int{}}
	s.readSuperblock()
	s.names = s.readMetadata()
	s.journal = s.listJournal()
	s.surveyJournal()
	if err := s.reportRecords(); err != nil {
		return err
	}
	return s.reportJournal()
}

func (s *salvager) readSuperblock() {
	b := s.read(format.SuperblockName, format.SuperblockSize)
	for slot := range 2 {
		at := min(slot*format.SuperblockSlotSize, len(b))
		super, err := format.DecodeSuperblock(b[at:min(at+format.SuperblockSlotSize, len(b))], uint8(slot))
		if err == nil && super.Revision >= s.super.Revision {
			s.super = super
		}
	}
}

// list returns what is in a directory, as far as it can be listed.
func (s *salvager) list(dir string) []verify.DirEntry {
	entries, err := s.fs.List(dir)
	if err != nil {
		s.lose(dir, 0, err)
	}
	return entries
}

// wholeFile is a limit for read that no file of a broker reaches.
const wholeFile = 1<<31 - 1

// read returns the first bytes of a file, up to limit. Unreadable bytes
// become zeros, which fail every checksum.
func (s *salvager) read(path string, limit int64) []byte {
	f, err := s.fs.Open(path)
	if err != nil {
		s.lose(path, 0, err)
		return nil
	}
	defer f.Close()
	b := make([]byte, min(f.Size(), limit))
	const piece = 64 << 10
	for at := 0; at < len(b); at += piece {
		_, err := f.ReadAt(b[at:min(at+piece, len(b))], int64(at))
		if err != nil && !errors.Is(err, io.EOF) {
			s.lose(path, at, fmt.Errorf("cannot be read: %w", err))
		}
	}
	return b
}

// lose reports damage that may have destroyed records.
func (s *salvager) lose(path string, offset int, why error) {
	s.recordsLost = true
	s.skipped(path, offset, why)
}

// report passes a message to the caller. generation identifies its topic.
func (s *salvager) report(m *Message, generation op.Generation) error {
	m.Topic = s.names.of(m.TopicID, generation)
	return s.found(m)
}
