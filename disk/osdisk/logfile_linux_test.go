package osdisk

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	_ "github.com/mortarmq/mortarmq/internal/testtime/fixedseed"
	"golang.org/x/sys/unix"
	"pgregory.net/rapid"

	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/internal/testtime"
)

// openLog opens the file "log" with FlagLog. run executes a request on it, and
// returns how many bytes that has written.
func openLog(t *testing.T) (d *Disk, run func(disk.Request) uint64) {
	d, woken := openDisk(t, t.TempDir())
	run = func(r disk.Request) uint64 {
		r.Lane, r.Handle = disk.LaneJournal, 1
		before := d.Counters().WriteBytes
		d.Submit([]disk.Request{r})
		if c := pollUntil(d, woken, 1)[0]; c.Err != disk.OK {
			t.Fatalf("%v: %v", r.Kind, c.Err)
		}
		return d.Counters().WriteBytes - before
	}
	run(disk.Request{Kind: disk.KindOpen, Flags: disk.FlagCreate | disk.FlagLog, Path: "log"})
	return d, run
}

func needAllocation(t *testing.T) {
	probe, err := os.Create(filepath.Join(t.TempDir(), "probe"))
	if err != nil {
		t.Fatal(err)
	}
	defer probe.Close()
	if err := allocateSpace(int(probe.Fd()), 0, 1); err != nil {
		t.Skipf("this file system cannot allocate: %v", err)
	}
}

// Goal: a file that only reserves space, such as the ballast, takes that space
// without writes that would delay commits.
func TestReservedZeros(t *testing.T) {
	const size = 1 << 20
	needAllocation(t)
	d, run := openLog(t)
	run(disk.Request{Kind: disk.KindClose})
	run(disk.Request{Kind: disk.KindOpen, Flags: disk.FlagCreate, Path: "ballast"})
	if n := run(disk.Request{Kind: disk.KindZero, Length: size}); n != 0 {
		t.Errorf("%d zeros were written", n)
	}
	var stat unix.Stat_t
	if err := unix.Fstatat(d.rootFD, "ballast", &stat, 0); err != nil || stat.Size != size {
		t.Errorf("the file has %d bytes: %v", stat.Size, err)
	}
	if n := run(disk.Request{Kind: disk.KindZero, Length: size}); n != size {
		t.Errorf("%d bytes were erased", n)
	}
}

// Goal: large writes share the disk with no zeros, and small ones mostly find
// their space filled.
func TestLogZeros(t *testing.T) {
	const mib = 1 << 20
	needAllocation(t)
	_, run := openLog(t)
	if n := run(disk.Request{Kind: disk.KindZero, Length: mib}); n != mib {
		t.Errorf("a quiet log got %d zeros", n)
	}
	run(disk.Request{Kind: disk.KindWrite, Buf: make([]byte, mib)})
	if n := run(disk.Request{Kind: disk.KindZero, Offset: mib, Length: 2 * mib}); n != 0 {
		t.Errorf("a busy log got %d zeros", n)
	}
	if n := run(disk.Request{Kind: disk.KindWrite, Offset: mib, Buf: make([]byte, mib)}); n != mib {
		t.Errorf("a large write took %d bytes", n)
	}
	fills := 0
	for offset := int64(2 * mib); offset < 3*mib; offset += disk.Alignment {
		if run(disk.Request{Kind: disk.KindWrite, Offset: offset, Buf: make([]byte, disk.Alignment)}) > disk.Alignment {
			fills++
		}
	}
	if fills != mib/fillAheadBytes {
		t.Errorf("%d small writes filled the space behind them", fills)
	}
}

// Goal: late zeros overwrite nothing and change no size, in whatever order the
// requests come.
func TestLogContent(t *testing.T) {
	testtime.SampleChecks(t)
	d, run := openLog(t)
	rapid.Check(t, func(t *rapid.T) {
		run(disk.Request{Kind: disk.KindTruncate})
		var want []byte
		for range 30 {
			d.logWriteBytes.Store(rapid.Int64Range(0, 1).Draw(t, "busy") * 2 * largeWriteBytes)
			kind := rapid.SampledFrom([]disk.Kind{disk.KindZero, disk.KindWrite, disk.KindTruncate}).Draw(t, "kind")
			offset := len(want) - rapid.IntRange(0, len(want)).Draw(t, "before the end")
			data := make([]byte, rapid.IntRange(1, 20).Draw(t, "length"))
			r := disk.Request{Kind: kind, Offset: int64(offset)}
			switch kind {
			case disk.KindZero:
				r.Length = int64(len(data))
			case disk.KindWrite:
				data = bytes.Repeat([]byte{1}, len(data))
				r.Buf = data
			default:
				want, data = want[:offset], nil
			}
			run(r)
			overwritten := copy(want[offset:], data)
			want = append(want, data[overwritten:]...)
			if got, err := os.ReadFile(filepath.Join(d.root, "log")); err != nil || !bytes.Equal(got, want) {
				t.Fatalf("the file has %v, not %v: %v", got, want, err)
			}
		}
	})
}
