package store

import (
	"testing"

	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
)

// Goal: a snapshot is reported only when its name is durable. The next
// checkpoint may name it without another sync of its directory.
func TestSnapshotNameIsSynced(t *testing.T) {
	w := newWorld(t, 1)
	w.start()
	w.recover()
	w.promise(1)
	create := op.Op{Kind: op.KindTopicCreate, Topic: 1, Partitions: 1, Name: []byte("t")}
	w.s.AppendMetadata(op.Header{Number: 1, Epoch: 1}, create.Append(nil))
	w.s.BeginSnapshot(1)
	w.s.SnapshotPiece([]byte("state"))
	for range 200 {
		w.step() // the metadata log ends its file, and syncs the directory
	}
	w.s.FinishSnapshot()
	w.turn()
	w.until("the snapshot", func() bool { return w.events[EventSnapshotWritten] > 0 })
	if w.disk.Durable(format.SnapshotName(1, 1)) == nil {
		t.Errorf("a power cut can remove the snapshot among %v", w.disk.Files())
	}
}
