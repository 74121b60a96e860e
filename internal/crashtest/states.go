package crashtest

import (
	"fmt"
	"hash/maphash"
	"iter"
	"os"
	"path"
	"path/filepath"
	"testing"

	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/sim/simdisk"
)

// exceptionsMax bounds the variations of each extreme state. The disk decides
// about names first, and about sectors last.
const exceptionsMax = 8

// States yields descriptions and clones of d after a power cut. All unsynced
// changes are lost, or all are kept, with at most one exception. A missing
// sync usually needs just that: one change overtakes another. In a last state
// every second change is lost, which tears several writes at once.
func States(d *simdisk.Disk) iter.Seq2[string, *simdisk.Disk] {
	return func(yield func(string, *simdisk.Disk) bool) {
		for _, rest := range []string{"lost", "kept"} {
			for exception, changes := 0, 0; exception <= min(changes, exceptionsMax); exception++ {
				state := d.Clone()
				changes = cutPower(state, func(nth int) bool { return (rest == "kept") != (nth == exception) })
				what := "all unsynced changes are " + rest
				if exception > 0 {
					what += fmt.Sprint(" except number ", exception)
				}
				if !yield(what, state) || changes == 0 {
					return
				}
			}
		}
		state := d.Clone()
		cutPower(state, func(nth int) bool { return nth%2 == 1 })
		yield("every second unsynced change is lost", state)
	}
}

// cutPower returns the number of unsynced changes that it has decided about.
// They count from 1.
func cutPower(d *simdisk.Disk, keeps func(nth int) bool) (changes int) {
	d.LosePowerAs(func(versions int) int {
		if versions > 1 {
			changes++
		}
		if keeps(changes) {
			return 0
		}
		return versions - 1
	})
	return changes
}

// walk visits all that is below dir, each directory before its content.
func walk(d *simdisk.Disk, dir string, visit func(name string, e disk.DirEntry)) {
	entries, _ := d.List(dir) // a missing directory counts as empty
	for _, e := range entries {
		name := path.Join(dir, e.Name)
		visit(name, e)
		if e.Dir {
			walk(d, name, visit)
		}
	}
}

var digestSeed = maphash.MakeSeed()

// Digest identifies the names and contents below dir, within one process.
func Digest(d *simdisk.Disk, dir string) uint64 {
	var h maphash.Hash
	h.SetSeed(digestSeed)
	var buf [4096]byte
	walk(d, dir, func(name string, e disk.DirEntry) {
		h.WriteString(name)
		maphash.WriteComparable(&h, e.Size)
		for at := int64(0); at < e.Size; at += int64(len(buf)) {
			h.Write(buf[:d.ReadAt(name, at, buf[:])])
		}
	})
	return h.Sum64()
}

// Export copies dir into a temporary directory, and returns its new path.
func Export(t testing.TB, d *simdisk.Disk, dir string) string {
	t.Helper()
	root := t.TempDir()
	check(t, os.MkdirAll(filepath.Join(root, dir), 0o700))
	walk(d, dir, func(name string, e disk.DirEntry) {
		if e.Dir {
			check(t, os.Mkdir(filepath.Join(root, name), 0o700))
		} else {
			check(t, os.WriteFile(filepath.Join(root, name), d.ReadFile(name), 0o600))
		}
	})
	return filepath.Join(root, dir)
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
