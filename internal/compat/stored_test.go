//go:build linux || darwin

package compat

import (
	"errors"
	"os"
	"testing"

	"github.com/mortarmq/mortarmq/node/format"
)

func unpack(t *testing.T, path, dir string) {
	t.Helper()
	if err := Unpack(path, dir); err != nil {
		t.Fatal(err)
	}
}

// recordStored has a release write a backup, and a data directory as a kill
// leaves it: half in a checkpoint, half in the journal alone.
func recordStored(t *testing.T, r release, p programs) {
	if _, err := os.Stat(r.stored("")); err == nil {
		return // it is frozen
	}
	dir, backup := t.TempDir(), t.TempDir()
	b := p.start(t, dir).ready()
	o := p.against(b)
	o.fill("1", r.format)
	backedUp := o.state()
	o.do("", "backup %s", backup)
	o.fill("2", r.format)
	writeLines(t, r.stored("data.txt"), o.state())
	writeLines(t, r.stored("backup.txt"), backedUp)
	b.kill()
	if err := errors.Join(Pack(dir, r.stored("data.tar.gz")), Pack(backup, r.stored("backup.tar.gz"))); err != nil {
		t.Fatal(err)
	}
}

// Goal: this tree finds in the directory and the backup of every release what
// that release found there. It goes on where the release stopped, and still has
// everything after a kill.
func TestStored(t *testing.T) {
	now := currentPrograms(t)
	t.Parallel()
	forReleases(t, func(t *testing.T, r release) {
		t.Parallel()
		dir, backup, same, other := r.dataDir(t), t.TempDir(), t.TempDir(), t.TempDir()
		now.must(t, "mortarmq verify "+dir)
		goOn(t, now, dir, r.stored("data.txt"), r.format)

		unpack(t, r.stored("backup.tar.gz"), backup)
		now.must(t, "mortarmq verify "+backup)
		now.must(t, "mortarmq restore --same-cluster "+backup+" "+same)
		goOn(t, now, same, r.stored("backup.txt"), r.format)
		// A new cluster refuses the old receipts, so its queues are only read.
		now.must(t, "mortarmq restore "+backup+" "+other)
		goOn(t, now, other, r.stored("backup.txt"), format.VersionOperable)
	})
}

// goOn checks that dir has the recorded state, uses the features of a format
// version on it, and checks that a kill loses nothing.
func goOn(t *testing.T, now programs, dir, record string, version uint8) {
	b := now.start(t, dir).ready()
	o := now.against(b)
	sameState(t, record, o.state(), readLines(t, record))

	o.finish(version)
	want := o.state()
	b.kill()
	now.must(t, "mortarmq verify "+dir)
	b = now.start(t, dir).ready()
	sameState(t, record+" after a kill", now.against(b).state(), want)
	b.kill()
}
