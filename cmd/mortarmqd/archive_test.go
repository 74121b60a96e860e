//go:build linux || darwin

package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/node/admin"
	"github.com/mortarmq/mortarmq/node/format"
)

var rewrite = flag.Bool("rewrite", false, "write the data directory of the released format version into testdata, if it is missing")

// released is the format version of the last release.
const released = format.VersionOperable

// archive is a data directory that a binary of that format version wrote.
func archive(version uint8) string { return fmt.Sprintf("testdata/v%d.tar.gz", version) }

// archivedBatches is how many batches an archive holds.
const archivedBatches = 2

// batch is what publishBatch adds, and what becomes of it: a quarter is
// rejected and becomes dead letters, a quarter is delayed and stays unsettled.
const (
	batchMessages = 40
	batchRejected = batchMessages / 4
	batchDelayed  = batchMessages / 4
)

func withPorts(dir string) []string {
	return []string{"--data-dir", dir, "--listen-client", "127.0.0.1:0", "--listen-admin", "127.0.0.1:0", "--metadata-snapshot-records", "2"}
}

// publishBatch publishes the batch with that number, from 0, and has a group
// handle it.
func publishBatch(t *testing.T, p *process, number int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	cl, err := client.Dial(ctx, client.Options{Addrs: []string{p.client}})
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	producer, err := cl.Producer(ctx, "orders", client.ProducerOptions{})
	if err != nil {
		t.Fatal(err)
	}
	first := number * batchMessages
	for i := first; i < first+batchMessages; i++ {
		if err := producer.PublishAsync(ctx, client.Message{Key: fmt.Appendf(nil, "key-%d", i%7), Value: fmt.Append(nil, i)}, nil); err != nil {
			t.Fatal(err)
		}
	}
	if err := producer.Close(ctx); err != nil {
		t.Fatal(err)
	}
	consumer, err := cl.Consumer(ctx, "orders", "billing", client.ConsumerOptions{})
	if err != nil {
		t.Fatal(err)
	}
	var handled atomic.Int64
	all := make(chan struct{})
	go consumer.Run(ctx, func(_ context.Context, d *client.Delivery) error {
		var i int
		if _, err := fmt.Sscan(string(d.Value), &i); err != nil || i < first {
			t.Errorf("%q is delivered again: %v", d.Value, err)
		}
		if handled.Add(1) == batchMessages {
			close(all)
		}
		switch i % 4 {
		case 0:
			return client.Reject(errors.New("never"))
		case 1:
			return client.RetryAfter(10*time.Hour, errors.New("not now"))
		}
		return nil
	})
	wait(ctx, t, all)
	if err := consumer.Stop(ctx); err != nil {
		t.Fatal(err)
	}
}

// checkBatches checks that a broker has all of the first batches: the messages,
// what the group has settled of them, and the dead letters.
func checkBatches(t *testing.T, p *process, batches int) {
	t.Helper()
	p.serving()
	seen := map[string]bool{}
	for _, records := range p.log("orders") {
		for _, r := range records {
			_, value, err := r.Bytes()
			if err != nil {
				t.Fatal(err)
			}
			seen[string(value)] = true
		}
	}
	var group admin.Group
	p.getJSON("/v1/groups/billing", &group)
	dead := deadLetters(t, p, "orders")
	if len(seen) != batches*batchMessages || int(group.Lag) != batches*batchDelayed || len(dead) != batches*batchRejected {
		t.Fatalf("%d messages, %d unsettled, %d dead letters after %d batches", len(seen), group.Lag, len(dead), batches)
	}
	for i := range batches * batchMessages {
		if !seen[fmt.Sprint(i)] {
			t.Fatalf("message %d is missing", i)
		}
	}
}

// Goal: this binary opens a data directory of every format version that there
// was, has all that is in it, and goes on with it.
func TestOldDirectories(t *testing.T) {
	if _, err := os.Stat(archive(released)); *rewrite && err != nil {
		writeArchive(t, archive(released))
	}
	for version := format.Oldest; version <= released; version++ {
		dir := t.TempDir()
		extract(t, archive(version), dir)
		p := start(t, withPorts(dir)...)
		checkBatches(t, p, archivedBatches)
		publishBatch(t, p, archivedBatches)
		p.kill()
		p = start(t, withPorts(dir)...)
		checkBatches(t, p, archivedBatches+1)
		if version >= format.VersionOperable {
			checkOperable(t, p)
		}
		if code := p.term(); code != 0 {
			t.Fatalf("version %d: exit %d", version, code)
		}
	}
}

// writeArchive makes a directory with every kind of file: one batch is in a
// checkpoint, the other one in the journal alone.
func writeArchive(t *testing.T, path string) {
	dir := t.TempDir()
	p := start(t, withPorts(dir)...)
	publishBatch(t, p, 0)
	publishOperable(t, p, operableTopics[0])
	for {
		named, err := filepath.Glob(filepath.Join(dir, "checkpoints", "cursor-*.mqc"))
		if err != nil {
			t.Fatal(err)
		}
		if len(named) > 0 {
			break
		}
		time.Sleep(time.Second) // a checkpoint is made every 30 s
	}
	time.Sleep(time.Second)
	publishBatch(t, p, 1)
	publishOperable(t, p, operableTopics[1])
	p.kill()
	pack(t, dir, path)
}

// fullSize is the PAX record of a file's size with the zeros at its end, which
// the archive leaves out: journal files consist of zeros for the most part.
const fullSize = "MORTARMQ.size"

// pack writes the files of dir into an archive.
func pack(t *testing.T, dir, path string) {
	t.Helper()
	var out bytes.Buffer
	z := gzip.NewWriter(&out)
	w := tar.NewWriter(z)
	err := filepath.WalkDir(dir, func(name string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		data, err := os.ReadFile(name)
		if err != nil {
			return err
		}
		rel, err := filepath.Rel(dir, name)
		if err != nil {
			return err
		}
		content := bytes.TrimRight(data, "\x00")
		h := &tar.Header{
			Name: filepath.ToSlash(rel), Mode: 0o600, Size: int64(len(content)), Format: tar.FormatPAX,
			PAXRecords: map[string]string{fullSize: strconv.Itoa(len(data))},
		}
		if err := w.WriteHeader(h); err != nil {
			return err
		}
		_, err = w.Write(content)
		return err
	})
	if err := errors.Join(err, w.Close(), z.Close(), os.WriteFile(path, out.Bytes(), 0o644)); err != nil {
		t.Fatal(err)
	}
}

// extract unpacks an archive into dir.
func extract(t *testing.T, path, dir string) {
	t.Helper()
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	z, err := gzip.NewReader(f)
	if err != nil {
		t.Fatal(err)
	}
	for r := tar.NewReader(z); ; {
		h, err := r.Next()
		if err == io.EOF {
			return
		}
		if err != nil {
			t.Fatal(err)
		}
		if err := extractFile(filepath.Join(dir, filepath.FromSlash(h.Name)), r, h.PAXRecords[fullSize]); err != nil {
			t.Fatal(err)
		}
	}
}

// extractFile writes one file of an archive, and a hole for the zeros at its
// end.
func extractFile(name string, r io.Reader, full string) error {
	size, err := strconv.ParseInt(full, 10, 64)
	if err != nil {
		return err
	}
	content, err := io.ReadAll(r)
	if err != nil {
		return err
	}
	return errors.Join(os.MkdirAll(filepath.Dir(name), 0o700), os.WriteFile(name, content, 0o600), os.Truncate(name, size))
}
