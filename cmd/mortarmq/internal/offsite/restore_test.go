//go:build linux || darwin

package offsite

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/mortarmq/mortarmq/broker"
	"github.com/mortarmq/mortarmq/internal/testtime"
	"github.com/mortarmq/mortarmq/node/backup"
	"github.com/mortarmq/mortarmq/node/format"
)

// watchedReads calls before ahead of each read.
type watchedReads struct {
	backup.Broker
	before func() error
}

func (w watchedReads) Read(ctx context.Context, path string, offset int64, into []byte) (int, int64, error) {
	if err := w.before(); err != nil {
		return 0, 0, err
	}
	return w.Broker.Read(ctx, path, offset, into)
}

// Goal: a restore that is killed at any read, or fails with KeepPartial, goes
// on with what it has. No broker starts on the directory meanwhile.
func TestRestoreGoesOn(t *testing.T) {
	testtime.Heavy(t)
	s := newSite(t, "")
	s.publish(2500)
	must(s.take(s.writer(0, nil)))
	h := s.timelines()[0]
	b := must(h.Backups(t.Context()))[0]
	restore := func(b Backup, dir string, o backup.RestoreOptions) (backup.Result, error) {
		return backup.RestoreFrom(t.Context(), must(h.Open(t.Context(), b)), dir, o)
	}
	// A copy of the directory is what a kill would leave.
	copyOf := func(dir string) string {
		copied := t.TempDir()
		must(0, os.CopyFS(copied, os.DirFS(dir)))
		return copied
	}

	whole := t.TempDir()
	var killed []string
	must(backup.RestoreFrom(t.Context(), watchedReads{must(h.Open(t.Context(), b)), func() error {
		killed = append(killed, copyOf(whole))
		return nil
	}}, whole, backup.RestoreOptions{}))
	failAtLastRead := func(o backup.RestoreOptions) string {
		dir, reads := t.TempDir(), 0
		_, err := backup.RestoreFrom(t.Context(), watchedReads{must(h.Open(t.Context(), b)), func() error {
			if reads++; reads == len(killed) {
				return errors.New("the store is away")
			}
			return nil
		}}, dir, o)
		if err == nil {
			t.Fatal("no error")
		}
		return dir
	}
	if left := must(os.ReadDir(failAtLastRead(backup.RestoreOptions{}))); len(left) > 0 {
		t.Errorf("by default a failure leaves %v", left)
	}
	failed := failAtLastRead(backup.RestoreOptions{KeepPartial: true})
	evicted := failAtLastRead(backup.RestoreOptions{Once: true})
	early := t.TempDir()
	must(0, os.Mkdir(early+"/journal", 0o700))
	must(0, os.WriteFile(early+"/journal/unfinished-restore.tmp", nil, 0o600))
	must(restore(b, early, backup.RestoreOptions{}))
	rotten, otherOptions, otherBackup := copyOf(failed), copyOf(failed), copyOf(failed)
	must(0, os.Truncate(must(filepath.Glob(rotten + "/topics/1/*/1.mqs"))[0], 5000))

	for _, dir := range append(killed, rotten, failed, evicted) {
		if started, err := broker.Open(broker.Options{Dir: dir, Log: slog.New(slog.DiscardHandler)}); err == nil {
			t.Fatal("a broker starts", started.Close())
		} else if !strings.Contains(err.Error(), "run mortarmq restore again") {
			t.Error(err)
		}
		var progress atomic.Int64
		r := must(restore(b, dir, backup.RestoreOptions{Progress: &progress}))
		if r.KeptBytes+r.CopiedBytes != b.Bytes || progress.Load() != b.Bytes || dir == failed && r.KeptBytes < 1<<20 {
			t.Errorf("%+v and a progress of %d, for %d bytes", r, progress.Load(), b.Bytes)
		}
	}

	// Nothing is kept for another cluster id, or from another backup.
	if r := must(restore(b, otherOptions, backup.RestoreOptions{SameCluster: true})); r.KeptBytes > 0 {
		t.Errorf("%+v", r)
	}
	s.publish(1)
	must(s.take(s.writer(0, nil)))
	must(restore(must(h.Backups(t.Context()))[1], otherBackup, backup.RestoreOptions{}))
	for dir, want := range map[string]int{failed: 2500, rotten: 2500, otherOptions: 2500, otherBackup: 2501} {
		if got := s.serve(dir); got != want {
			t.Errorf("%d messages, not %d", got, want)
		}
	}

	// The files of a broker that has lost its superblock are never removed.
	must(0, os.Remove(filepath.Join(whole, format.SuperblockName)))
	if _, err := restore(b, whole, backup.RestoreOptions{}); !errors.Is(err, backup.ErrDirectory) {
		t.Error(err)
	}
}
