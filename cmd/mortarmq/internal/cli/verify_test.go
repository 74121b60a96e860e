//go:build linux || darwin

package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/node/format/verify"
)

// Goal: dump prints every file that a broker leaves behind and says what it is,
// with whole values if --full is set. For verify and dump, a file or directory
// that is not a broker's is wrong usage, and the text names it.
func TestOffline(t *testing.T) {
	b := newBroker(t, nil)
	long := strings.Repeat("v", 100)
	b.makeDeadLetters("orders", "g", long)
	b.stop()
	// The journal files of the test's broker are smaller than usual, which
	// verify reports as damage.
	if out, code := b.run("verify " + b.dir); code != exitRefused || !strings.HasSuffix(out, "mortarmq: the data directory is damaged\n") {
		t.Errorf("%d %s", code, out)
	}
	kinds := map[string]string{}
	err := filepath.WalkDir(b.dir, func(path string, d os.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		out, code := b.run("dump " + path)
		if code != exitOK || !strings.HasPrefix(out, "0: ") {
			t.Errorf("%s: exit %d: %s", path, code, out)
		}
		kinds[strings.Fields(out)[1]] = out
		if full, _ := b.run("dump --full " + path); strings.Contains(out, "... (100 bytes)") && !strings.Contains(full, long) {
			t.Errorf("%s --full: %s", path, full)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, kind := range []string{"superblock", "journal", "lock"} {
		if kinds[kind] == "" {
			t.Errorf("no %s was dumped", kind)
		}
	}
	if prepared, err := filepath.Glob(filepath.Join(b.dir, "journal", "*")); err != nil || len(prepared) < 2 {
		t.Errorf("no journal file is prepared: %v %v", prepared, err)
	} else if out, _ := b.run("dump " + prepared[len(prepared)-1]); !strings.HasPrefix(out, "0: journal file, prepared: ") {
		t.Errorf("%s: %s", prepared[len(prepared)-1], out)
	}
	other := t.TempDir()
	script := filepath.Join(other, "script")
	if err := os.WriteFile(script, []byte("#!/bin/sh\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ line, want string }{
		{"verify " + other, "mortarmq: " + other + " contains no files of a broker: is it the right data_dir?\n"},
		{"verify " + script, "mortarmq: " + script + " is not a directory\n"},
		{"dump " + script, "mortarmq: " + script + ": not a file of the broker: it does not begin with a known magic number\n"},
		{"dump " + other, "mortarmq: " + other + ": not a regular file\n"},
		{"dump " + other + "/none", "mortarmq: open " + other + "/none: no such file or directory\n"},
	} {
		if out, code := b.run(c.line); code != exitUsage || out != c.want {
			t.Errorf("%s: exit %d: %s", c.line, code, out)
		}
	}
}

// Goal: verify prints the whole name of a file, even if the name is not UTF-8.
func TestVerifyOddName(t *testing.T) {
	dir := t.TempDir()
	if err := os.MkdirAll(filepath.Join(dir, "topics", "\xff"), 0o755); err != nil {
		t.Skip("the file system takes no such name: ", err)
	}
	b := &broker{t: t}
	out, code := b.run("verify --json " + dir) // the missing superblock is damage
	isBase64 := strings.Contains(out, `"path": "dG9waWNzL/8="`) && strings.Contains(out, `"path_encoding": "base64"`)
	if code != exitRefused || strings.Contains(out, "\ufffd") || !isBase64 {
		t.Errorf("%d %s", code, out)
	}
}

// Goal: plural uses the singular only for 1, and knows nouns that end in "y".
func TestPlural(t *testing.T) {
	for want, got := range map[string]string{
		"1 partition": plural(1, "partition"), "2 partitions": plural(2, "partition"),
		"0 entries": plural(uint64(0), "entry"), "1 entry": plural(int64(1), "entry"),
	} {
		if got != want {
			t.Errorf("%q", got)
		}
	}
}

// Goal: verify and dump neither follow a link nor wait for a pipe's other end.
// They report what the file is.
func TestNotRegular(t *testing.T) {
	dir := t.TempDir()
	if err := unix.Mkfifo(filepath.Join(dir, "pipe"), 0o644); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink("none", filepath.Join(dir, "link")); err != nil {
		t.Fatal(err)
	}
	entries, err := dataDir{dir}.List("")
	if err != nil || len(entries) != 2 {
		t.Fatal(entries, err)
	}
	for _, e := range entries {
		if _, err := (dataDir{dir}).Open(e.Name); err != disk.ErrNotRegular || !e.Irregular {
			t.Errorf("%+v: %v", e, err)
		}
	}
	if _, err := openFile(filepath.Join(dir, "pipe"), 0); err != disk.ErrNotRegular {
		t.Error(err)
	}
	report := verify.Verify(dataDir{dir}, verify.Options{})
	if report.Damaged() {
		t.Error(report.Findings)
	}
}

// Goal: for verify, a pipe or a link instead of a data file is damage, or a
// note if the next start removes it.
func TestVerifyNotRegular(t *testing.T) {
	for path, level := range map[string]verify.Level{"topics/1/0/1.mqs": verify.Note, "superblock.mmsb": verify.Damage} {
		dir := t.TempDir()
		at := filepath.Join(dir, path)
		if err := os.MkdirAll(filepath.Dir(at), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := unix.Mkfifo(at, 0o644); err != nil {
			t.Fatal(err)
		}
		report := verify.Verify(dataDir{dir}, verify.Options{})
		found := false
		for _, f := range report.Findings {
			found = found || f.Path == path && f.Level == level
		}
		if !found {
			t.Errorf("%s: %v", path, report.Findings)
		}
	}
}
