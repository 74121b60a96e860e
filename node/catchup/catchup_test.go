package catchup

import (
	"bytes"
	"encoding/hex"
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/store"
)

// Whole copies are tested in package node.

// host records what is sent, and whether the node ends.
type host struct {
	sent   []Message
	failed bool
}

func (*host) Now() clock.Instant                  { return 1 }
func (*host) Stalled(string, disk.Errno)          {}
func (h *host) Fail(string, disk.Errno)           { h.failed = true }
func (*host) Objection(*format.Superblock) string { return "" }
func (*host) GaveUp(int, string)                  {}

func (h *host) Send(_ int, header, data []byte) {
	m, _ := Decode(append(header, data...))
	h.sent = append(h.sent, m)
}

var aRead = Message{kind: kindRead, file: file{fileSegment, 1, 2, 3, 0}, attempt: 4, stream: 5, offset: 6, size: 7}

// Goal: the bytes are those of peers.md.
func TestMessageBytes(t *testing.T) {
	const want = "8104000000010002" + "0000000000000003" + "0000000000000004" + "0000000000000005" + "0000000000000006" + "0000000000000007"
	if got := hex.EncodeToString(aRead.header()); got != want {
		t.Fatal(got)
	}
}

// Goal: what decodes is within the bounds, and encodes to the same bytes.
func FuzzDecode(f *testing.F) {
	f.Add(aRead.header())
	f.Add((&Message{kind: kindRead, size: chunkBytesMax + 1}).header())
	f.Add((&Message{kind: kindRead, size: -1}).header())
	f.Fuzz(func(t *testing.T, b []byte) {
		m, err := Decode(b)
		if err == nil && (!bytes.Equal(append(m.header(), m.data...), b) || m.ForSource() && uint64(m.size) > chunkBytesMax) {
			t.Fatalf("%+v", m)
		}
	})
}

// Goal: a Source whose disk stands still queues a bounded number of reads.
func TestSourceBoundsReads(t *testing.T) {
	s := (&Env{Host: &host{}}).NewSource(0)
	s.pin, s.attempt = &store.Pin{}, aRead.attempt
	for i := range windowMax + 2 { // the first one is under way
		if err := s.Receive(&aRead, nil); (err != nil) != (i == windowMax+1) {
			t.Fatal(i, err)
		}
	}
}

// Goal: a Fetcher whose disk stands still asks for a bounded number of chunks,
// and takes no other.
func TestFetcherBoundsChunks(t *testing.T) {
	h := &host{}
	f := (&Env{Host: h}).NewFetcher(h, 0, 16)
	f.stage = fetchCopying
	f.fetch(nil)
	for i := range int64(window + 1) {
		m := Message{kind: kindData, stream: h.sent[0].stream, offset: 16 * i, size: 1 << 30, data: make([]byte, 16)}
		if err := f.Receive(0, &m); (err != nil) != (i == window) || len(h.sent) != window {
			t.Fatal(i, err, len(h.sent))
		}
	}
}

// Goal: a failed sync ends the node, also if nobody waits for it any more: the
// file may be one that the store syncs later.
func TestFailedSync(t *testing.T) {
	h := &host{}
	e := &Env{Host: h}
	w := e.newWorker(disk.LaneBackground, nil)
	w.do(nil, syncFile())
	r := e.Take(nil)[0]
	w.do(nil, closeFile())
	if e.Complete(&disk.Completion{Tag: r.Tag, Kind: r.Kind, Err: disk.ErrNoSpace}); !h.failed || len(e.Take(nil)) > 0 {
		t.Fatal("the node goes on")
	}
}

func (h *host) Blank() format.Superblock { return format.Superblock{} }

// Goal: a copy takes no checkpoint that has the right number and epoch, but
// belongs to another history.
func TestCopyChecksChain(t *testing.T) {
	sb := format.Superblock{CheckpointOp: 2, CheckpointEpoch: 1}
	for difference := range byte(2) {
		h := format.CheckpointHeader{Number: 2, Epoch: 1}
		h.Hash[0] = difference
		header := make([]byte, format.CheckpointHeaderSize)
		h.Put(header, format.LogCheckpointMagic)
		s := scan{file: file{kind: fileLog}, sb: &sb}
		if _, err := s.feed(header, SizeUnknown); (err != nil) != (difference != 0) {
			t.Errorf("the hashes differ by %d: %v", difference, err)
		}
	}
}
