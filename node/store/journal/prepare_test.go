package journal

import (
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/node/op"
)

// harness drives a journal on a disk that accepts every request, except those
// that refuse fails.
type harness struct {
	j       *Journal
	now     clock.Instant
	open    map[disk.Handle]bool
	refuse  func(r *disk.Request) disk.Errno
	renames int
	events  map[EventKind]int
}

func (b *harness) settle() {
	for {
		var ev Event
		for b.j.Next(&ev) {
			if b.events[ev.Kind]++; ev.Kind == EventRewritten {
				b.j.Stream(1)
			}
		}
		reqs := b.j.Take(nil)
		if len(reqs) == 0 {
			return
		}
		for i := range reqs {
			r := &reqs[i]
			c := disk.Completion{Tag: r.Tag, Kind: r.Kind, Handle: r.Handle, Err: b.refuse(r)}
			switch {
			case c.Err != disk.OK:
			case r.Kind == disk.KindOpen:
				b.open[r.Handle] = true
			case r.Kind == disk.KindClose:
				delete(b.open, r.Handle)
			case r.Kind == disk.KindRename:
				b.renames++
			case r.Kind == disk.KindWrite, r.Kind == disk.KindZero, r.Kind == disk.KindSync:
				if !b.open[r.Handle] {
					c.Err = disk.ErrBadHandle
				}
			}
			b.j.Complete(b.now, &c)
		}
	}
}

// start has the journal run.
func (b *harness) start() {
	b.j = New(Options{FileBytes: 16 << 10, FreeFiles: 4, IdleWriteAfter: clock.Second,
		RetryEvery: clock.Second, ReadChunkBytes: 8 << 10, Owner: 2, Handles: 2 << 24})
	b.j.Bootstrap([16]byte{1})
	b.settle()
}

// append appends an entry of two blocks.
func (b *harness) append(t *testing.T) {
	t.Helper()
	if !b.j.CanAppend() {
		t.Fatalf("cannot append: %v", b.events)
	}
	number, hash := b.j.Last()
	var o op.Builder
	o.Add(&op.Op{Kind: op.KindPublish, Value: make([]byte, 5000)})
	o.Seal(op.Header{Number: number + 1, Epoch: 1, PrevHash: hash})
	b.j.Append(&o)
	b.settle()
}

// Goal: if there is no room for a new file, and a file is retired meanwhile,
// that one takes its place: the journal does not wait for space that it has
// itself.
func TestRetiredFileInPlaceOfNewOne(t *testing.T) {
	full := false
	b := &harness{open: map[disk.Handle]bool{}, events: map[EventKind]int{}}
	b.refuse = func(r *disk.Request) disk.Errno {
		if r.Kind == disk.KindZero && full {
			return disk.ErrNoSpace
		}
		return disk.OK
	}
	b.start()
	for range 5 {
		b.append(t)
	}
	full = true
	flushed := func() bool { last, _ := b.j.Last(); return b.j.Flushed() == last }
	for flushed() {
		b.append(t)
	}
	if b.renames > 0 || b.events[EventStalled] == 0 {
		t.Fatalf("%d renames, %v", b.renames, b.events)
	}
	b.j.Retire(b.j.writer.file.number)
	b.now = b.now.Add(2 * clock.Second)
	b.j.Tick(b.now)
	b.settle()
	if !flushed() || b.renames == 0 || b.events[EventFailed] > 0 {
		t.Fatalf("flushed %v, %d renames, %v", flushed(), b.renames, b.events)
	}
	b.append(t)
	if !flushed() {
		t.Fatal("the next entry waits")
	}
}

// Goal: a retired file that cannot be renamed because the directory has no room
// is renamed later. That does not end the journal.
func TestRenameOnFullDisk(t *testing.T) {
	full, refused := false, false
	b := &harness{open: map[disk.Handle]bool{}, events: map[EventKind]int{}}
	b.refuse = func(r *disk.Request) disk.Errno {
		switch {
		case r.Kind == disk.KindRename && full:
			refused = true
			return disk.ErrNoSpace
		case r.Kind == disk.KindOpen && refused && r.Flags&disk.FlagCreate == 0:
			return disk.ErrNotExist // the file does not have that name
		}
		return disk.OK
	}
	b.start()
	append1 := func() { t.Helper(); b.append(t) }
	for range 5 {
		append1()
	}
	full = true
	b.j.Retire(b.j.writer.file.number)
	b.settle()
	for range 2 {
		append1()
	}
	if !refused || b.events[EventFailed] > 0 {
		t.Fatalf("no rename was refused, or it ended the journal: %v", b.events)
	}
	for round := range 3 {
		if round == 1 {
			full, refused = false, false
		}
		b.now = b.now.Add(2 * clock.Second)
		b.j.Tick(b.now)
		b.settle()
	}
	if b.events[EventFailed] > 0 || b.renames == 0 || b.j.Prepared() == 0 {
		t.Fatalf("%v, %d renames, %d prepared", b.events, b.renames, b.j.Prepared())
	}
	append1()
}

// appendBytes appends an entry of about size bytes, and reports whether it is
// flushed.
func (b *harness) appendBytes(size int) bool {
	number, hash := b.j.Last()
	var o op.Builder
	o.Add(&op.Op{Kind: op.KindPublish, Value: make([]byte, size)})
	o.Seal(op.Header{Number: number + 1, Epoch: 1, PrevHash: hash})
	b.j.Append(&o)
	b.settle()
	if w := &b.j.writer; size < 3<<10 && w.offset > b.j.options.FileBytes/2 && b.j.Prepared() < 2 {
		b.events[EventNone]++ // a start on a full disk may find no file
	}
	return b.flushed()
}

func (b *harness) flushed() bool { last, _ := b.j.Last(); return b.j.Flushed() == last }

// Goal: if no write takes more than half a file, as with files of the usual
// size, the current file is never filled beyond its middle with less than two
// prepared files. A larger write, even one larger than a file, does not wait
// for ever. If there is room it is flushed at once, wherever the current file
// ends. On a full disk it waits until there is room, or until a checkpoint
// retires files.
func TestWritesOfAnySize(t *testing.T) {
	for _, size := range []int{2 << 10, 7 << 10, 9 << 10, 13 << 10, 15 << 10, 17 << 10, 70 << 10} {
		for before := range 4 {
			for _, way := range []string{"room", "full", "full, then retired"} {
				full, room := false, 0 // room for so many files
				b := &harness{open: map[disk.Handle]bool{}, events: map[EventKind]int{}}
				b.refuse = func(r *disk.Request) disk.Errno {
					switch {
					case r.Kind == disk.KindRemove:
						room++
					case r.Kind == disk.KindZero && full && room == 0:
						return disk.ErrNoSpace
					case r.Kind == disk.KindZero:
						room = max(0, room-1)
					}
					return disk.OK
				}
				b.start()
				for range before {
					b.append(t)
				}
				full = way != "room"
				went := 0
				for went < 12 && b.appendBytes(size) {
					went++
				}
				if way == "room" && went < 12 {
					t.Fatalf("%d bytes after %d: write %d waits though there is room", size, before, went)
				}
				if way == "full" {
					full = false
				}
				for range 8 { // as often as this write may use up a file
					if b.flushed() {
						break
					}
					if b.j.Retire(b.j.writer.file.number); way != "full" {
						b.settle()
					}
					b.now = b.now.Add(2 * clock.Second)
					b.j.Tick(b.now)
					b.settle()
				}
				if b.events[EventNone] > 0 {
					t.Fatalf("%d bytes after %d, %s: beyond half of a file without two prepared ones", size, before, way)
				}
				if !b.flushed() || b.events[EventFailed] > 0 {
					t.Fatalf("%d bytes after %d, %s: waits for ever, %d prepared, %v", size, before, way, b.j.Prepared(), b.events)
				}
			}
		}
	}
}

// Goal: RemoveSpare removes retired files one by one. What is ready for the
// writer stays, and without room no other file is begun.
func TestRemoveSpare(t *testing.T) {
	removed, zeros := 0, 0
	b := &harness{open: map[disk.Handle]bool{}, events: map[EventKind]int{}}
	b.refuse = func(r *disk.Request) disk.Errno {
		switch r.Kind {
		case disk.KindRemove:
			removed++
		case disk.KindZero:
			zeros++
		}
		return disk.OK
	}
	b.start()
	for range 9 {
		b.append(t)
	}
	b.j.Retire(b.j.writer.file.number)
	b.j.SetRoom(false, 4)
	b.settle()
	spares, ready := len(b.j.retirer.free), b.j.Prepared()
	if spares < 2 {
		t.Fatalf("%d spare files", spares)
	}
	removed, zeros = 0, 0
	for range spares + 2 {
		b.j.RemoveSpare()
		b.settle()
	}
	if removed != spares || b.j.Prepared() != ready || zeros > 0 || b.events[EventFailed] > 0 {
		t.Fatalf("%d of %d removed, %d of %d ready, %d files begun", removed, spares, b.j.Prepared(), ready, zeros)
	}
}

// Goal: a truncation that a full disk holds up goes on when there is room, or
// a retired file. It waits early in a file, where one prepared file is usual.
func TestTruncationWaitsForRoom(t *testing.T) {
	for _, way := range []string{"room", "retired"} {
		b := &harness{open: map[disk.Handle]bool{}, events: map[EventKind]int{}}
		b.refuse = func(*disk.Request) disk.Errno { return disk.OK }
		b.j = New(Options{FileBytes: 256 << 10, FreeFiles: 4, ReadChunkBytes: 8 << 10})
		b.j.Bootstrap([16]byte{1})
		for b.settle(); b.j.writer.file.number == 1; {
			b.append(t)
		}
		number, hash := b.j.Last()
		b.append(t)
		b.j.SetRoom(false, 4)
		b.j.Truncate(number, hash)
		if b.settle(); !b.j.Stalled() {
			t.Fatal("the truncation does not wait")
		}
		if way == "room" {
			b.j.SetRoom(true, 4)
		} else {
			b.j.Retire(2)
		}
		if b.settle(); b.events[EventTruncated] != 1 {
			t.Errorf("%s: the truncation still waits", way)
		}
	}
}
