package catchup

import (
	"bytes"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
)

// A segment holds only committed records, and no two topics have the same
// directory. So this node's segment is the source's if it has the same name and
// size, is whole, and ends with the same record.

// ownSize returns the size of this node's segment that begins with a sequence,
// 0 if there is none.
func (f *Fetcher) ownSize(first uint64) int64 {
	name := format.SegmentName(op.Sequence(first), format.SegmentSuffix)
	if i, ok := slices.BinarySearchFunc(f.own, name, func(e disk.DirEntry, name string) int { return strings.Compare(e.Name, name) }); ok {
		return f.own[i].Size
	}
	return 0
}

// local returns where this node may have the present segment, and its size.
func (f *Fetcher) local() (path string, size int64) {
	if s, ok := f.saved.byFile[f.scan.file]; ok {
		return s.path, s.size
	}
	return f.scan.file.path(&f.offer), f.ownSize(f.scan.file.first)
}

// mayHave reports whether this node may have the present file. Each node has
// shared segments of its own.
func (f *Fetcher) mayHave() bool {
	s := &f.scan
	if s.file.kind != fileSegment || s.file.topic == format.SharedTopic {
		return false
	}
	_, size := f.local()
	return size > 0 && (!s.isActive() || size == s.end.Offset)
}

// checkOwn checks this node's segment from an offset on. If it is whole, the
// source is asked for the header of its last record.
func (f *Fetcher) checkOwn(at int64, buf []byte) {
	f.do(func() {
		f.noteProgress()
		s := &f.scan
		_, size := f.local()
		_, isSaved := f.saved.byFile[s.file]
		done, err := s.feed(buf[:f.last.N], size)
		// The store still runs. It appends to a segment until it has begun the
		// next one, and recovery cuts only the last one back.
		final := s.version == format.NewestSegment
		if !s.last {
			final = max(f.ownSize(s.next), f.ownSize(s.following())) > 0 // the next one exists
		}
		switch {
		case err != nil, done && !final && !isSaved:
			f.download()
		case !done:
			f.checkOwn(at+f.last.N, buf)
		default:
			f.stream.waiting = true
			f.restartReads()
		}
	}, read(at, buf))
}

// compareOwn takes the source's answer. If it has the same segment, an empty
// file stands for it in the copy.
func (f *Fetcher) compareOwn(m *Message) {
	s := &f.scan
	if !bytes.Equal(m.data, s.lastRecord[:]) || !s.last && m.size != s.offset {
		f.download()
		return
	}
	f.Coverage.Reach("catchup.segment_kept")
	f.kept += s.offset
	f.stream.local, f.stream.waiting = false, false
	if saved, ok := f.saved.byFile[s.file]; ok {
		f.reuse(saved)
		return
	}
	f.do(f.stream.then, syncFile(), closeFile(), create(s.file.path(s.sb)), closeFile())
}
