package simdisk

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/sim/prng"
)

// Goal, invariants 1 and 2: after a power loss each sector has, as a whole, one
// of its versions since the last sync. Over many power losses the oldest, the
// newest and an intermediate version all occur.
func TestPowerLossVersions(t *testing.T) {
	const n = 64
	r := fixture{t, New(Options{Seed: 5})}
	chance := prng.New(6)
	r.ok(openReq(1, "f"), disk.Request{Kind: disk.KindZero, Handle: 1, Length: n * sectorSize}, syncReq(1), syncRootDir)
	var possible [n][]uint64
	for i := range possible {
		possible[i] = []uint64{0}
	}
	lost, kept, between, version := 0, 0, 0, uint64(0)
	for range 300 {
		for range 1 + chance.Intn(12) {
			version++
			at, length := chance.Intn(n), 1+chance.Intn(20)
			length = min(length, n-at)
			r.ok(writeReq(1, int64(at)*sectorSize, sectors(version, length)))
			for i := at; i < at+length; i++ {
				possible[i] = append(possible[i], version)
			}
			if chance.Bool(150) {
				r.ok(syncReq(1))
				for i := range possible {
					possible[i] = possible[i][len(possible[i])-1:]
				}
			}
		}
		certain := [n]bool{}
		for i := range certain {
			certain[i] = r.Certain("f", int64(i)*sectorSize, sectorSize)
			if certain[i] != (len(possible[i]) == 1) {
				t.Fatalf("sector %d has %d versions, Certain says %v", i, len(possible[i]), certain[i])
			}
		}
		r.Crash(PowerLoss)
		r.Restart()
		all := r.ReadFile("f")
		for i := range possible {
			v := versionOf(t, all[i*sectorSize:(i+1)*sectorSize])
			at := -1
			for j, p := range possible[i] {
				if p == v {
					at = j
				}
			}
			switch last := len(possible[i]) - 1; {
			case at < 0:
				t.Fatalf("sector %d has version %d, possible are %v", i, v, possible[i])
			case last == 0:
			case at == 0:
				lost++
			case at == last:
				kept++
			default:
				between++
			}
			possible[i] = []uint64{v}
		}
		r.ok(openReq(1, "f"))
	}
	if lost == 0 || kept == 0 || between == 0 {
		t.Errorf("lost %d, kept %d, between %d: one of them never occurred", lost, kept, between)
	}
}

// Goal: a power loss during a write leaves a part of the write, not all of it
// and not nothing.
func TestPowerLossInWrite(t *testing.T) {
	const n = 64
	r := fixture{t, New(Options{Seed: 7})}
	r.ok(openReq(1, "f"), writeReq(1, 0, sectors(1, n)), syncReq(1), syncRootDir)
	for version := uint64(2); version < 50; version++ {
		r.ok(writeReq(1, 0, sectors(version, n)))
		r.LosePowerInWrite()
		r.Restart()
		if all := r.ReadFile("f"); bytes.Equal(all, sectors(version, n)) || !bytes.Contains(all, sectors(version, 1)) {
			t.Fatalf("the write %d is whole or gone", version)
		}
		r.ok(openReq(1, "f"), writeReq(1, 0, sectors(version, n)), syncReq(1))
	}
}

// Goal, invariant 3: a crash executes a prefix of an ordered lane's requests
// and a part of the next one. None of them completes.
func TestCrashUnderWay(t *testing.T) {
	for _, kind := range []CrashKind{Kill, PowerLoss} {
		prefixes, parts := map[int]bool{}, 0
		for seed := range uint64(120) {
			r := fixture{t, New(Options{Seed: seed})}
			r.ok(openReq(1, "f"), syncRootDir)
			var reqs []disk.Request
			for i := range 5 {
				reqs = append(reqs, writeReq(1, int64(i)*2*sectorSize, sectors(uint64(i+1), 2)), syncReq(1))
			}
			r.Submit(reqs)
			r.Crash(kind)
			r.Submit(reqs)
			r.Restart()
			r.Advance(r.now.Add(1 << 40))
			if got := r.Poll(nil); len(got) != 0 {
				t.Fatalf("completions after a crash: %+v", got)
			}
			b := r.ReadFile("f")
			whole := 0
			for whole < 5 && len(b) >= (whole+1)*2*sectorSize && bytes.Equal(b[whole*2*sectorSize:(whole+1)*2*sectorSize], sectors(uint64(whole+1), 2)) {
				whole++
			}
			if len(b) > (whole+1)*2*sectorSize {
				t.Fatalf("seed %d: %d bytes, but only %d writes are whole", seed, len(b), whole)
			}
			prefixes[whole] = true
			if len(b) > whole*2*sectorSize {
				parts++
			}
		}
		if len(prefixes) != 6 || parts == 0 {
			t.Errorf("kind %d: prefixes %v, %d parts", kind, prefixes, parts)
		}
	}
}

// Goal: a kill keeps the page cache with its names, synced or not.
func TestKillKeepsTheCache(t *testing.T) {
	r := fixture{t, New(Options{Seed: 1})}
	r.ok(openReq(1, "f"), writeReq(1, 0, []byte("unsynced")))
	r.Crash(Kill)
	r.Restart()
	if got := r.ReadFile("f"); string(got) != "unsynced" {
		t.Errorf("the file holds %q", got)
	}
	if got := r.do(syncReq(1)); got[0].Err != disk.ErrBadHandle {
		t.Errorf("a handle outlived its process: %v", got[0].Err)
	}
}

// Goal: a power loss can leave an unsynced new file in every possible state:
// missing, empty, too short, full of zeros, torn or whole.
func TestUnsyncedCreate(t *testing.T) {
	seen := map[string]bool{}
	want := sectors(7, 4)
	for seed := range uint64(300) {
		r := fixture{t, New(Options{Seed: seed})}
		r.ok(openReq(1, "f"), writeReq(1, 0, want))
		r.Crash(PowerLoss)
		switch got := r.ReadFile("f"); {
		case got == nil:
			seen["gone"] = true
		case len(got) == 0:
			seen["empty"] = true
		case bytes.Equal(got, make([]byte, len(want))):
			seen["zeros"] = true
		case bytes.Equal(got, want):
			seen["whole"] = true
		case len(got) < len(want):
			seen["short"] = true
		default:
			seen["torn"] = true
		}
	}
	if len(seen) != 6 {
		t.Errorf("seen only %v", seen)
	}
}

// Goal: changes of names survive a power loss independently of each other, and
// a name never returns to a state before the last sync.
func TestNamesOutOfOrder(t *testing.T) {
	seen := map[string]bool{}
	for seed := range uint64(200) {
		r := fixture{t, New(Options{Seed: seed})}
		r.ok(openReq(1, "a"), openReq(2, "b"), syncRootDir)
		r.ok(openReq(3, "c"), disk.Request{Kind: disk.KindRemove, Path: "a"}, disk.Request{Kind: disk.KindRename, Path: "b", Path2: "d"})
		r.Crash(PowerLoss)
		names := fmt.Sprint(r.Files())
		seen[names] = true
	}
	for _, names := range []string{"[a b]", "[a b c]", "[b]", "[b c]", "[a d]", "[a c d]", "[d]", "[c d]"} {
		if !seen[names] {
			t.Errorf("never saw %s", names)
		}
		delete(seen, names)
	}
	if len(seen) != 0 {
		t.Errorf("impossible: %v", seen)
	}
}

// Goal: a rename between directories is durable after a sync of both. After a
// sync of one of them, it has happened as a whole or not at all.
func TestRenameBetweenDirectories(t *testing.T) {
	kept := 0
	for seed := range uint64(60) {
		r := fixture{t, New(Options{Seed: seed})}
		r.ok(disk.Request{Kind: disk.KindMkdir, Path: "x"}, disk.Request{Kind: disk.KindMkdir, Path: "y"},
			syncRootDir, openReq(1, "x/f"), disk.Request{Kind: disk.KindSyncDir, Path: "x"})
		r.ok(disk.Request{Kind: disk.KindRename, Path: "x/f", Path2: "y/f"}, disk.Request{Kind: disk.KindSyncDir, Path: "y"})
		both := seed%2 == 0
		if both {
			r.ok(disk.Request{Kind: disk.KindSyncDir, Path: "x"})
		}
		r.Crash(PowerLoss)
		files := fmt.Sprint(r.Files())
		switch {
		case files == "[y/f]":
			kept++
		case files != "[x/f]" || both:
			t.Fatalf("seed %d: %s", seed, files)
		}
	}
	if kept == 30 || kept == 60 {
		t.Errorf("%d renames kept: a sync of one directory decides", kept)
	}
}

// Goal: until a SyncRoot, a power loss keeps a new root with everything in it
// or loses all of it, and no file in it counts as durable.
func TestFreshRoot(t *testing.T) {
	lost := 0
	for seed := range uint64(50) {
		r := fixture{t, New(Options{Seed: seed, FreshRoot: true})}
		write := []disk.Request{openReq(1, "f"), writeReq(1, 0, sectors(1, 8)), syncReq(1), syncRootDir}
		r.ok(write...)
		if r.Certain("f", 0, 512) || r.Durable("f") != nil {
			t.Fatal("durable in a root that may be lost")
		}
		r.Crash(Kill)
		r.Restart()
		if !bytes.Equal(r.ReadFile("f"), sectors(1, 8)) {
			t.Fatal("a kill lost the root")
		}
		r.Crash(PowerLoss)
		r.Restart()
		switch {
		case bytes.Equal(r.ReadFile("f"), sectors(1, 8)):
		case len(r.Files()) == 0 && r.Used() == 0:
			lost++
			r.ok(write...) // creates the root again
			r.Crash(PowerLoss)
			r.Restart()
		default:
			t.Fatalf("%v is left", r.Files())
		}
		r.ok(disk.Request{Kind: disk.KindSyncRoot})
		r.ok(write[:3]...)
		r.ok(syncRootDir)
		if !r.Certain("f", 0, 512) {
			t.Fatal("not durable in a root that is")
		}
		for range 5 {
			r.Crash(PowerLoss)
			r.Restart()
			if !bytes.Equal(r.ReadFile("f"), sectors(1, 8)) {
				t.Fatal("lost in a root that was synced")
			}
		}
	}
	if lost == 0 || lost == 50 {
		t.Errorf("lost %d times out of 50", lost)
	}
}
