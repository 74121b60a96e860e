package segment

import (
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/simdisk"
)

var nullCompletion disk.Completion

// nullDisk completes every request with success and stores nothing.
func nullDisk(s *Set, reqs []disk.Request) []disk.Request {
	var ev Event
	for s.Next(&ev) {
	}
	for {
		reqs = s.Take(reqs[:0])
		if len(reqs) == 0 {
			return reqs
		}
		for i := range reqs {
			r := &reqs[i]
			nullCompletion = disk.Completion{Tag: r.Tag, Kind: r.Kind, Handle: r.Handle, N: int64(len(r.Buf)), Buf: r.Buf}
			s.Complete(&nullCompletion)
		}
	}
}

// Goal: appending, writing and reading the tail allocate nothing in
// steady state, except when a segment begins.
func TestAppendAllocates(t *testing.T) {
	s := New(Options{TailBytesMax: 32 << 20, SegmentMaxBytes: 1 << 30})
	const partitions = 8
	value := make([]byte, 1000)
	seq := op.Sequence(0)
	var reqs []disk.Request
	var now clock.Instant
	turn := func() {
		now += clock.Instant(clock.Millisecond)
		s.Tick(now)
		for range 16 {
			seq++
			for part := range op.PartitionID(partitions) {
				r := format.Record{Sequence: seq, Timestamp: 1, Value: value}
				s.Append(1, part, &r)
				if _, st := s.Read(1, part, seq); st != Hit {
					t.Fatal(st)
				}
			}
		}
		reqs = nullDisk(s, reqs)
	}
	for range 3000 {
		turn()
	}
	if n := testing.AllocsPerRun(500, turn); n > 0 {
		t.Fatalf("%v allocations per turn of %d appends", n, 16*partitions)
	}
}

// Goal: memory and open files stay in their bounds with many partitions, and
// what does not fit into memory is written, without anybody who asks for it.
func TestManyPartitions(t *testing.T) {
	o := Options{TailBytesMax: 1 << 20, HandlesMax: 64}
	s := New(o)
	const partitions = 3000
	var reqs []disk.Request
	for seq := op.Sequence(1); seq <= 5; seq++ {
		for i := range partitions {
			r := format.Record{Sequence: seq, Timestamp: 1, Value: make([]byte, 100)}
			s.Append(op.TopicID(i/1000*2+1), op.PartitionID(i%1000), &r)
			if i%100 == 0 {
				reqs = nullDisk(s, reqs)
				if s.tails.dirtyCap+s.tails.clean.bytes > 2*o.TailBytesMax || len(s.files.files) > o.HandlesMax+2*writersMax {
					t.Fatalf("%d bytes not written, %d kept, %d files", s.tails.dirtyCap, s.tails.clean.bytes, len(s.files.files))
				}
			}
		}
	}
	nullDisk(s, reqs)
	if s.tails.dirtyBytes > o.TailBytesMax/2 || s.tails.dirtyCap > o.TailBytesMax || s.tails.clean.bytes > o.TailBytesMax {
		t.Fatalf("%d bytes not written, %d kept", s.DirtyBytes(), s.tails.clean.bytes)
	}
}

// Goal: a partition with one short record has no file, and memory follows from
// what it holds. A checkpoint has the record.
func TestShortTailsHaveNoFiles(t *testing.T) {
	w := newWorld(t, 5, Options{ClusterID: [16]byte{1}})
	w.recover(nil)
	const partitions = 3000
	for i := range partitions {
		r := record(op.TopicID(i/1000+1), op.PartitionID(i%1000), 1, 100)
		w.s.Append(op.TopicID(i/1000+1), op.PartitionID(i%1000), &r)
	}
	if w.s.tails.dirtyCap > partitions*512 {
		t.Fatalf("%d bytes of memory", w.s.tails.dirtyCap)
	}
	for range 2 { // what was inlined is inlined again
		at := w.flush()
		if files := w.d.Files(); len(files) > 0 {
			t.Fatalf("files: %v", files)
		}
		w.crash(simdisk.PowerLoss, at)
		for i := range partitions {
			want := record(op.TopicID(i/1000+1), op.PartitionID(i%1000), 1, 100)
			if got, st := w.read(op.TopicID(i/1000+1), op.PartitionID(i%1000), 1); st != Hit || !same(&got, &want) {
				t.Fatalf("partition %d: status %d", i, st)
			}
		}
	}
}

// Goal: a checkpoint has the state of its beginning, and is not delayed by what
// is appended after that. No step of it returns much more than it is asked for.
func TestCheckpointWhileAppending(t *testing.T) {
	w := newWorld(t, 5, smallOptions())
	w.recover(nil)
	var seqs [40]op.Sequence
	add := func(n, size int) {
		for range n {
			for part := range seqs {
				seqs[part]++
				r := record(1, op.PartitionID(part), seqs[part], size)
				w.s.Append(1, op.PartitionID(part), &r)
			}
		}
	}
	for round := range 5 {
		add(1+round, 1000)
		want := seqs
		w.begin()
		for turns := 0; w.s.checkpoint.active; turns++ {
			if turns > 2000 {
				t.Fatal("appending starves the checkpoint")
			}
			add(1, 50)
			before := len(w.saved)
			w.pass(w.now.Add(clock.Millisecond))
			if len(w.saved)-before > 3000+int(w.o.CarryBytes)+format.PositionSize {
				t.Fatalf("%d bytes at once", len(w.saved)-before)
			}
		}
		w.crash(simdisk.PowerLoss, w.end())
		for part, last := range want {
			if got := w.s.Last(1, op.PartitionID(part)); got != last {
				t.Fatalf("round %d: partition %d ends at %d, not %d", round, part, got, last)
			}
		}
		seqs = want
	}
}

func BenchmarkAppend(b *testing.B) {
	s := New(Options{})
	value := make([]byte, 1000)
	var reqs []disk.Request
	b.SetBytes(1056)
	b.ReportAllocs()
	for i := range b.N {
		r := format.Record{Sequence: op.Sequence(i + 1), Timestamp: 1, Value: value}
		s.Append(1, 0, &r)
		if i%64 == 0 {
			reqs = nullDisk(s, reqs)
		}
	}
}
