package node

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"io/fs"
	"os"
	"testing"

	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/node/backup"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/query"
	"github.com/mortarmq/mortarmq/node/query/operator"
	"github.com/mortarmq/mortarmq/node/session"
	"github.com/mortarmq/mortarmq/node/store"
	"github.com/mortarmq/mortarmq/sim/simdisk"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// backupSource is a node as backup.Broker. It asks what the admin port asks.
type backupSource struct {
	ask    func(query.Query) query.Reply
	onRead func(path string) error // before each read, if it is set
	id     uint64
	begins int
}

func refusal(a *query.Reply) error {
	if a.Code == wire.CodeOK {
		return nil
	}
	return errors.New(a.Code.String() + ": " + a.Message)
}

func (l *backupSource) Begin(context.Context) (api.Backup, error) {
	a := l.ask(query.New(operator.Barrier{}))
	if l.begins++; a.Code == wire.CodeOK {
		a = l.ask(query.New(operator.BeginBackup{}))
	}
	begun := query.AnswerOf[api.Backup](&a)
	l.id = uint64(begun.ID)
	return begun, refusal(&a)
}

func (l *backupSource) Read(_ context.Context, path string, offset int64, into []byte) (int, int64, error) {
	if l.onRead != nil {
		if err := l.onRead(path); err != nil {
			return 0, 0, err
		}
	}
	q := operator.ReadBackup{ID: l.id, Path: path, Offset: offset, Into: into[:min(len(into), 40_000)]}
	a := l.ask(query.New(q))
	chunk := query.AnswerOf[operator.BackupChunk](&a)
	return chunk.Read, chunk.Size, refusal(&a)
}

func (l *backupSource) End(context.Context) error {
	l.ask(query.New(operator.EndBackup{ID: l.id}))
	return nil
}

func (l *backupSource) take(t *testing.T, dir string) backup.Result {
	t.Helper()
	r, err := backup.Take(t.Context(), l, dir, 0)
	if left, _ := os.ReadDir(dir); err != nil || len(left) != 1 {
		t.Fatal(err, left)
	}
	return r
}

// restoreWall is the wall clock at which a restored node starts.
const restoreWall = 1_800_000_000_000

// restored runs a single node on the backup in dir. That must have the state
// with the digest, and every record of it.
func restored(t *testing.T, dir string, o backup.RestoreOptions, digest any, version ...uint8) *harness {
	t.Helper()
	data := t.TempDir()
	if _, err := backup.Restore(t.Context(), dir, data, o); err != nil {
		t.Fatal(err)
	}
	h := newSingle(t, smallFiles)
	h.config.NewClusterID, h.config.Store.Membership, h.config.Settings = [16]byte{9}, store.MembershipSingle, op.Settings{}
	h.config.Restored, h.config.Settings.Version = backup.ReadNote(data), cmp.Or(version...)
	rand.Read(h.config.Random[:])
	h.disk, h.now.Wall = loadDisk(t, os.DirFS(data)), restoreWall
	if found := damageOn(h.disk); found != "" {
		t.Fatal(found)
	}
	h.launch()
	if h.until("recovery", h.node.Following); h.node.machine.Digest() != digest {
		t.Fatal("the restored state is another one")
	}
	h.kill()
	view := h.node.view
	for topic, ok := view.NextTopic(0); ok; topic, ok = view.NextTopic(topic.ID) {
		for p := range op.PartitionID(topic.Partitions) {
			for seq := view.FirstSeq(topic.ID, p); seq <= view.LastSeq(topic.ID, p); seq = view.Retention().NextKept(topic.ID, p, seq+1) {
				h.until("a record", func() bool {
					_, found := broker{h.node}.Record(topic.ID, p, seq)
					return found == session.LookupHit
				})
			}
		}
	}
	return h
}

// loadDisk returns a simulated disk with the files.
func loadDisk(t *testing.T, files fs.FS) *simdisk.Disk {
	d := simdisk.New(simdisk.Options{})
	err := fs.WalkDir(files, ".", func(path string, e fs.DirEntry, err error) error {
		if err != nil || path == "." {
			return err
		}
		if e.IsDir() {
			d.Submit([]disk.Request{{Kind: disk.KindMkdir, Path: path}})
			return nil
		}
		b, err := fs.ReadFile(files, path)
		d.Submit([]disk.Request{{Kind: disk.KindOpen, Flags: disk.FlagCreate, Path: path}, {Kind: disk.KindWrite, Buf: b}, {Kind: disk.KindClose}})
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	for ; !d.Idle(); d.Poll(nil) {
		d.Advance(d.NextDeadline())
	}
	return d
}
