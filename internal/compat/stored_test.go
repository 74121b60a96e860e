//go:build linux || darwin

package compat

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// storedBy returns the directory with what the last release has stored.
func storedBy(t *testing.T) string {
	return filepath.Join("testdata/stored", string(read(t, releaseRecord)[:7]))
}

func unpack(t *testing.T, path, dir string) {
	t.Helper()
	if err := Unpack(path, dir); err != nil {
		t.Fatal(err)
	}
}

// recordStored has a release write a backup, and a data directory as a kill
// leaves it: half in a checkpoint, half in the journal alone.
func recordStored(t *testing.T, p programs, to string) {
	if _, err := os.Stat(to); err == nil {
		return // it is frozen
	}
	dir, backup := t.TempDir(), t.TempDir()
	b := p.start(t, dir).ready()
	o := p.against(b)
	o.fill("1")
	backedUp := o.state()
	o.do("", "backup %s", backup)
	o.fill("2")
	writeLines(t, to+"/data.txt", o.state())
	writeLines(t, to+"/backup.txt", backedUp)
	b.kill()
	if err := errors.Join(Pack(dir, to+"/data.tar.gz"), Pack(backup, to+"/backup.tar.gz")); err != nil {
		t.Fatal(err)
	}
}

// Goal: this tree finds in the directory and the backup of every release what
// that release found there, also after it has written to them and was killed.
func TestStored(t *testing.T) {
	now := currentPrograms(t)
	t.Parallel()
	states, err := filepath.Glob("testdata/stored/*/*.txt")
	if err != nil || len(states) == 0 {
		t.Fatal(states, err)
	}
	for _, state := range states {
		dir := t.TempDir()
		unpack(t, strings.TrimSuffix(state, ".txt")+".tar.gz", dir)
		now.must(t, "mortarmq verify "+dir)
		if filepath.Base(state) == "backup.txt" {
			backup := dir
			dir = t.TempDir()
			now.must(t, "mortarmq restore "+backup+" "+dir)
		}
		b := now.start(t, dir).ready()
		o := now.against(b)
		sameState(t, state, o.state(), readLines(t, state))

		o.do("more\n", "pub blobs1")
		o.do("", "sub jobs1 --group workers1 --until-end")
		want := o.state()
		b.kill()
		b = now.start(t, dir).ready()
		sameState(t, state+" after a kill", now.against(b).state(), want)
		b.kill()
	}
}
