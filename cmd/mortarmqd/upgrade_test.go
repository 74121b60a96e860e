//go:build linux || darwin

package main

import (
	"bytes"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit"
	"github.com/mortarmq/mortarmq/internal/testtime"
	"github.com/mortarmq/mortarmq/node/format"
)

// build builds a program of the next format version, or its tests.
func build(t *testing.T, name string, args ...string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	cmd := exec.Command("go", append(args, "-tags", "nextformat", "-buildvcs=false", "-o", path)...)
	if name == "mortarmq" {
		cmd.Args = append(cmd.Args, "../mortarmq")
	}
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %v\n%s", cmd.Args, err, out)
	}
	return path
}

// Goal: a binary of the next format version opens what this one left behind
// when it was killed, has all of it, and goes on with it. From then on this
// binary refuses the directory and changes nothing in it.
func TestUpgrade(t *testing.T) {
	t.Parallel()
	testtime.Long(t, "it compiles the broker and the command line with another tag")
	daemon, tool := build(t, "mortarmqd.test", "test", "-c"), build(t, "mortarmq", "build")
	dir := t.TempDir()
	startNext := func() *process {
		return startAs(t, exec.Command(daemon, append([]string{"--log-format", "json"}, withPorts(dir)...)...))
	}
	extract(t, archive(lastArchive), dir)
	p := start(t, withPorts(dir)...)
	batches := archivedBatches
	publishBatch(t, p, batches)
	batches++
	p.kill()

	for range 2 {
		p = startNext()
		checkBatches(t, p, batches)
		publishBatch(t, p, batches)
		batches++
		p.kill()
	}
	p = startNext()
	checkBatches(t, p, batches)
	if code := p.term(); code != 0 {
		t.Fatalf("exit %d after SIGTERM", code)
	}

	var stdout, stderr bytes.Buffer
	verify := exec.Command(tool, "verify", dir)
	verify.Stdout, verify.Stderr = &stdout, &stderr
	if err := verify.Run(); err != nil || stdout.Len() > 0 || !strings.Contains(stderr.String(), fmt.Sprintf("format version %d", format.Newest+1)) {
		t.Errorf("verify: %v\n%s%s", err, stdout.String(), stderr.String())
	}

	before := testkit.Checksums(t, dir)
	code, _, said := runMain(withPorts(dir)...)
	want := fmt.Sprintf("superblock.mmsb: format version %d", format.Newest+1)
	if line := lastLine(said); code != 1 || !strings.Contains(line, "SEGMENT_VERSION_TOO_NEW") || !strings.Contains(line, want) {
		t.Errorf("exit %d: %s", code, said)
	}
	for path, sum := range testkit.Checksums(t, dir) {
		if was, ok := before[path]; !ok || was != sum {
			t.Errorf("%s was changed by a binary that refuses it", path)
		}
		delete(before, path)
	}
	if len(before) > 0 {
		t.Errorf("files were removed: %v", before)
	}
}
