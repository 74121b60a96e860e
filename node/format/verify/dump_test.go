//go:build !nextformat

package verify

import (
	"bytes"
	"flag"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/node/format"
)

var rewrite = flag.Bool("rewrite", false, "write the golden files")

// Goal: every kind of file prints in readable lines; the text is pinned.
func TestDump(t *testing.T) {
	files, _, _, _ := directory(t)
	short, _ := segmentsOf(t, 2)
	var out bytes.Buffer
	for _, path := range []string{"superblock.mmsb", format.JournalName(3), format.MetadataName(5),
		format.SnapshotName(3, 1), format.LogCheckpointName(2), format.CursorCheckpointName(2)} {
		out.WriteString("# " + path + "\n")
		f, err := files.Open(path)
		if err == nil {
			err = Dump(&out, f, DumpOptions{})
		}
		if err != nil {
			t.Fatalf("%s: %v", path, err)
		}
	}
	for _, path := range []string{"topics/1/0/1.mqs", "topics/2/0/1.mqs", "topics/1/0/1.mqi"} {
		out.WriteString("# " + path + "\n")
		f, _ := short.Open(path)
		if err := Dump(&out, f, DumpOptions{BytesShown: 8}); err != nil {
			t.Fatalf("%s: %v", path, err)
		}
	}
	path := filepath.Join("testdata", "dump.txt")
	if *rewrite {
		if err := os.WriteFile(path, out.Bytes(), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(path)
	if err != nil || !bytes.Equal(want, out.Bytes()) {
		t.Fatalf("%v; the text is now:\n%s", err, out.Bytes())
	}
	if err := Dump(&out, memory{bytes.NewReader([]byte("#!/bin/sh"))}, DumpOptions{}); err != ErrUnknown {
		t.Fatal(err)
	}
	f, err := short.Open("topics/1/0/1.mqs")
	out.Reset()
	if err == nil {
		err = Dump(&out, f, DumpOptions{BytesShown: -1})
	}
	if err != nil || strings.Contains(out.String(), "...") || !strings.Contains(out.String(), "value=") {
		t.Fatalf("a dump of all bytes: %v\n%s", err, out.Bytes())
	}
}

// Goal: a file that holds nothing yet is recognized at every size that a start
// leaves which was cut off; one that holds something else is not.
func TestDumpNothing(t *testing.T) {
	files, _, _, _ := directory(t)
	retired := files[format.JournalName(3)]
	for _, c := range []struct {
		name, data, want string
		err              error
	}{
		{"0000000002.mmjl", strings.Repeat("\x00", 3*chunkBytes+5), "0: journal file, prepared: 786437 bytes of zeros, nothing is written in it yet\n", nil},
		{"0000000002.mmjl", "", "0: journal file, prepared: 0 bytes of zeros, nothing is written in it yet\n", nil},
		{"0000000002.mmjl", strings.Repeat("\x00", 2*chunkBytes) + "x", "", ErrUnknown},
		{"0000000009.mmjl", string(retired), "0: prepared under its name for file 9: what follows was retired with file 3\n", nil},
		{"mortarmq.lock", "", "0: lock file: a running broker holds a lock on it; it has no contents\n", nil},
		{"1.mqs", "", "0: the file is empty\n", nil},
		{"superblock.mmsb", strings.Repeat("\x00", format.SuperblockSize),
			"0: 8192 bytes of zeros: a journal file that is prepared looks so, any other is damaged\n", nil},
		{"script", "#!/bin/sh", "", ErrUnknown},
	} {
		var out strings.Builder
		err := Dump(&out, memory{bytes.NewReader([]byte(c.data))}, DumpOptions{Name: c.name})
		if err != c.err || !strings.Contains(out.String(), c.want) {
			t.Errorf("%s of %d bytes: %v %s", c.name, len(c.data), err, out.String())
		}
	}
}
