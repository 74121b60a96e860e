package store

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/simdisk"
)

// script runs a file of testdata with the datadriven runner. The first command
// of a block is its directive, and the others are its input: together they give
// one answer. `go test ./node/store -run TestScripts -rewrite` writes the
// answers anew.
//
//	new                      bootstraps an empty directory, promises epoch 1
//	promise N                promises epoch N
//	append N [size=BYTES]    appends N entries, each flushed
//	batch N [size=BYTES]     appends N entries with one write, flushed
//	idle                     waits until durableTo covers the last entry
//	apply [checkpoint]       does what a node does with flushed entries
//	restart [power] [node=N] begins the next life and prints its outcome
//	files DIR                lists the names in a directory
//
// These commands change files at rest:
//
//	rot PATH AT [LENGTH]     flips bits
//	zero PATH AT LENGTH      overwrites with zeros
//	grow PATH LENGTH         appends bytes
//	version PATH             raises the format version, with valid checksums
//	lose PATH                removes the file
//	swap PATH PATH           exchanges the contents of two files
//	header file=N first=F    writes a header that joins entry F-1
//	craft file=N at=A first=F durableTo=D [as=M] [epoch=E]
//	                         puts a write of one entry into file N, as file M
//	                         would have it
//	fork_superblock          changes the checkpoint's hash in the superblock
//
// With "forked", apply, header and craft use a hash from another history.
type script struct {
	t   *testing.T
	w   *world
	m   *model
	out strings.Builder
}

// Goal: recovery tells a torn end from damage, cuts the one, reports the other
// and changes nothing, as storage.md says, case by case.
func TestScripts(t *testing.T) {
	paths, err := filepath.Glob("testdata/*.txt")
	if err != nil || len(paths) == 0 {
		t.Fatal("no scripts", err)
	}
	for _, path := range paths {
		t.Run(strings.TrimSuffix(filepath.Base(path), ".txt"), func(t *testing.T) {
			s := &script{t: t}
			datadriven.RunTest(t, path, func(_ *testing.T, d *datadriven.TestData) string {
				s.out.Reset()
				s.run(d)
				for line := range strings.Lines(d.Input) {
					next := datadriven.TestData{Pos: d.Pos}
					if next.Cmd, next.CmdArgs, err = datadriven.ParseLine(line); err != nil {
						d.Fatalf(t, "%v", err)
					}
					s.run(&next)
				}
				return s.out.String()
			})
		})
	}
}

// Goal: the journal stores no entry that has the right number, but continues
// another history.
func TestAppendChecksChain(t *testing.T) {
	s := &script{t: t}
	s.run(&datadriven.TestData{Cmd: "new"})
	s.append(1, 0)
	s.w.until("room to append", s.w.s.CanAppend)
	defer func() {
		if got := fmt.Sprint(recover()); !strings.Contains(got, "does not join") {
			t.Errorf("the append ended with %s", got)
		}
	}()
	s.w.s.Append(buildAfter(1, op.Hash{1}, 1, nil))
}

// word returns the argument i of d, "" if there is none.
func word(d *datadriven.TestData, i int) string {
	if i < len(d.CmdArgs) {
		return d.CmdArgs[i].Key
	}
	return ""
}

// number returns the argument i of d as a number.
func (s *script) number(d *datadriven.TestData, i int) int {
	n, err := strconv.Atoi(word(d, i))
	if err != nil {
		d.Fatalf(s.t, "%s: %v", d.FullCmd(), err)
	}
	return n
}

// value returns the argument key=value of d as a number, 0 if there is none.
func (s *script) value(d *datadriven.TestData, key string) (n int) {
	d.MaybeScanArgs(s.t, key, &n)
	return n
}

// forkedIf returns hash, or another one if d says "forked".
func forkedIf(d *datadriven.TestData, hash op.Hash) op.Hash {
	if d.HasArg("forked") {
		hash[0]++
	}
	return hash
}

// run executes a command that drives the store.
func (s *script) run(d *datadriven.TestData) {
	switch d.Cmd {
	case "new":
		s.w = newWorld(s.t, 7)
		s.m = &model{}
		s.m.start(s.w)
		s.w.recover()
		s.w.promise(1)
	case "append":
		for range s.number(d, 0) {
			s.append(1, s.value(d, "size"))
		}
	case "batch":
		s.append(s.number(d, 0), s.value(d, "size"))
	case "promise":
		s.w.promise(op.Epoch(s.number(d, 0)))
	case "idle":
		s.settle()
	case "apply":
		s.m.app.hash = forkedIf(d, s.m.app.hash)
		s.apply(d.HasArg("checkpoint"))
	case "restart":
		s.restart(d.HasArg("power"), s.value(d, "node"))
	case "files":
		entries, err := s.w.disk.List(word(d, 0))
		if err != nil {
			s.t.Fatal(err)
		}
		for _, e := range entries {
			fmt.Fprintf(&s.out, "%s\n", e.Name)
		}
	default:
		s.damage(d)
	}
}

// damage executes a command that changes files at rest.
func (s *script) damage(d *datadriven.TestData) {
	path := word(d, 0)
	switch d.Cmd {
	case "rot":
		length := 1
		if len(d.CmdArgs) > 2 {
			length = s.number(d, 2)
		}
		s.flip(path, s.number(d, 1), slices.Repeat([]byte{0x20}, length))
	case "zero":
		s.overwrite(path, s.number(d, 1), make([]byte, s.number(d, 2)))
	case "grow":
		s.grow(path, s.number(d, 1))
	case "version":
		s.version(path)
	case "lose":
		if !s.w.disk.Lose(path) {
			s.t.Fatal("cannot lose", path)
		}
	case "swap":
		other := word(d, 1)
		a, b := s.w.disk.ReadFile(path), s.w.disk.ReadFile(other)
		s.overwrite(path, 0, b)
		s.overwrite(other, 0, a)
	case "fork_superblock":
		slots := s.w.disk.ReadFile(format.SuperblockName)
		sb, _ := format.DecodeSuperblock(slots, 0)
		sb.CheckpointHash[0]++
		sb.Put(slots, 0)
		sb.Put(slots[format.SuperblockSlotSize:], 1)
		s.overwrite(format.SuperblockName, 0, slots)
	case "craft":
		s.craft(d)
	case "header":
		first := s.value(d, "first")
		h := format.JournalHeader{File: uint64(s.value(d, "file")), ClusterID: testCluster, First: op.Number(first), PrevHash: forkedIf(d, s.m.entries[first-2].hash)}
		b := make([]byte, format.JournalBlock)
		h.Put(b)
		s.overwrite(format.JournalName(h.File), 0, b)
	default:
		d.Fatalf(s.t, "unknown command %s", d.FullCmd())
	}
}

func (s *script) append(n, size int) {
	values := make([][]byte, n)
	for i := range values {
		values[i] = slices.Repeat([]byte{byte(len(s.m.entries) + i + 1)}, size)
	}
	b := &op.Builder{}
	s.w.until("room to append", s.w.s.CanAppend)
	number, hash := s.w.s.Last()
	for _, v := range values {
		// Add would collect the values in one entry, so each entry is sealed
		// alone.
		one := buildAfter(number, hash, 1, v)
		e := one.Entry(0)
		b.AddRaw(&e)
		number, hash = e.Header.Number, e.Hash()
	}
	s.m.recordAppended(b)
	s.w.s.Append(b)
	s.w.turn()
	s.w.until("Flushed", func() bool { return s.w.flushed == number })
}

// settle runs until nothing is due soon.
func (s *script) settle() {
	end := s.w.now.Add(500 * clock.Millisecond)
	for s.w.now < end && s.w.step() {
	}
}

func (s *script) apply(checkpoint bool) {
	done := s.w.events[EventCheckpointDone]
	checkpoint = checkpoint && s.m.app.applied > s.w.s.CheckpointOp()
	s.m.app.endTurn(checkpoint, 4)
	n := 0
	for checkpoint && s.w.events[EventCheckpointDone] == done || s.w.s.Checkpointing() {
		if n++; n > 10_000 || !s.w.step() {
			s.t.Fatalf("the checkpoint does not end: %v, applied %d, checkpoint %d", s.w.events, s.m.app.applied, s.w.s.CheckpointOp())
		}
		s.m.app.endTurn(false, 4)
		s.w.turn()
	}
}

func (s *script) flip(path string, at int, mask []byte) {
	if !s.w.disk.Rot(path, int64(at), mask) {
		s.t.Fatal("cannot rot", path, at)
	}
}

// overwrite changes bytes at rest.
func (s *script) overwrite(path string, at int, b []byte) {
	mask := make([]byte, len(b))
	if n := s.w.disk.ReadAt(path, int64(at), mask); n != len(b) {
		s.t.Fatal("cannot overwrite", path, at, n)
	}
	for i := range mask {
		mask[i] ^= b[i]
	}
	s.flip(path, at, mask)
}

// grow appends n bytes to a file, as another process would.
func (s *script) grow(path string, n int) {
	const handle = 9 << 24
	s.w.disk.Submit([]disk.Request{
		{Kind: disk.KindOpen, Lane: disk.LaneBackground, Handle: handle, Path: path},
		{Kind: disk.KindWrite, Lane: disk.LaneBackground, Handle: handle, Offset: s.w.disk.Size(path), Buf: slices.Repeat([]byte{7}, n)},
		{Kind: disk.KindSync, Lane: disk.LaneBackground, Handle: handle},
		{Kind: disk.KindClose, Lane: disk.LaneBackground, Handle: handle},
	})
	s.settle()
}

// version raises the format version in all headers of a file.
func (s *script) version(path string) {
	b := s.w.disk.ReadFile(path)
	size, headers := 64, 1
	switch string(b[:4]) {
	case format.SuperblockMagic:
		size, headers = 4096, 2
	case format.JournalMagic:
		size = 4096
	case format.LogCheckpointMagic, format.CursorCheckpointMagic:
		size = 128
	}
	for i := range headers {
		h := slices.Clone(b[i*size : (i+1)*size])
		h[4] = 99 // so that the scripts need not change with each new version
		binary.BigEndian.PutUint32(h[size-4:], crc32.Checksum(h[:size-4], op.Castagnoli))
		s.overwrite(path, i*size, h)
	}
}

// craft puts a write of one entry of two bytes into a file.
func (s *script) craft(d *datadriven.TestData) {
	first, file := s.value(d, "first"), uint64(s.value(d, "file"))
	var prev op.Hash
	if first >= 2 && first-2 < len(s.m.entries) {
		prev = forkedIf(d, s.m.entries[first-2].hash)
	}
	b := buildAfter(op.Number(first-1), prev, op.Epoch(max(1, s.value(d, "epoch"))), []byte{1, 2})
	number := file
	if n := s.value(d, "as"); n > 0 {
		number = uint64(n)
	}
	seed := format.JournalSeed(testCluster, number)
	buf := b.Padded()
	span := b.Spans()[0]
	format.PutFrame(buf[span.Start:span.End], seed)
	w := format.JournalWrite{File: number, DurableTo: op.Number(s.value(d, "durableTo")), First: op.Number(first), Bytes: uint32(b.Len()), Entries: 1}
	w.Put(buf, seed)
	s.overwrite(format.JournalName(file), s.value(d, "at"), buf)
}

// restart begins the next process and prints its outcome.
func (s *script) restart(power bool, node int) {
	kind := simdisk.Kill
	if power {
		kind = simdisk.PowerLoss
	}
	s.w.crash(kind)
	before := s.digest()
	opts := s.w.opts
	if node > 0 {
		s.w.opts.NodeID = uint16(node)
	}
	s.m.start(s.w)
	s.w.opts = opts
	w := s.w
	for w.recovered == nil && w.events[EventRefused] == 0 && w.events[EventJournalFailed] == 0 &&
		!slices.ContainsFunc(w.damage, func(e Event) bool { return e.Fatal }) {
		if !w.step() {
			s.t.Fatal("recovery does not end", w.kinds)
		}
	}
	s.print()
	if w.recovered == nil {
		for w.step() {
		}
		if after := s.digest(); after != before {
			fmt.Fprintf(&s.out, "files were changed\n")
		}
		return
	}
	if w.recovered.Promised == 0 {
		s.m.entries = nil
		w.promise(1)
	} else {
		s.m.entries, s.m.epochs = s.m.entries[:w.recovered.Number], s.m.epochs[:w.recovered.Number]
	}
}

// print prints what the present run has reported.
func (s *script) print() {
	w := s.w
	for _, e := range w.torn {
		fmt.Fprintf(&s.out, "torn %s at %d, op %d: %s\n", e.Path, e.Offset, e.Number, e.What)
	}
	for _, e := range w.repaired {
		if strings.HasPrefix(e.Path, "checkpoints/") {
			fmt.Fprintf(&s.out, "cut %s back to %d, now %d\n", e.Path, e.Offset, w.disk.Size(e.Path))
		}
	}
	for _, e := range w.damage {
		fmt.Fprintf(&s.out, "damage %s at %d, %d, fatal %v: %s\n", e.Path, e.Offset, e.Sequence, e.Fatal, e.What)
	}
	if w.events[EventRefused] > 0 {
		fmt.Fprintf(&s.out, "refused %s\n", w.last.What)
	}
	if w.loaded.Number > 0 {
		fmt.Fprintf(&s.out, "checkpoint %d\n", w.loaded.Number)
	}
	if w.recovered != nil {
		fmt.Fprintf(&s.out, "recovered %d, replayed %d\n", w.recovered.Number, len(w.entries))
	}
}

// digest returns the names of all files, with checksums of their bytes.
func (s *script) digest() string {
	var b strings.Builder
	for _, path := range s.w.disk.Files() {
		fmt.Fprintf(&b, "%s %d %x\n", path, s.w.disk.Size(path), crc32.ChecksumIEEE(s.w.disk.ReadFile(path)))
	}
	return b.String()
}
