package machine

import (
	"testing"

	"github.com/mortarmq/mortarmq/node/op"
)

// Goal: a topic that gets an id again knows no producer of the last one, though
// Sweep has not reached their windows. A checkpoint and a snapshot that began
// before still have the last one.
func TestIDOfUnsweptTopic(t *testing.T) {
	m := New()
	apply := func(o op.Op) (res Result) {
		t.Helper()
		m.Apply(&op.Header{Number: m.number + 1, Epoch: 1}, &o, &res)
		if err := m.Check(); err != nil || res.Code != 0 {
			t.Fatal(err, res.Message)
		}
		return res
	}
	apply(op.Op{Kind: op.KindEpochStart, Settings: op.Settings{Version: op.VersionFourth}})
	publish := op.Op{Kind: op.KindPublish, Topic: 1, ProducerID: 7, ProducerSeq: 1}
	for _, name := range []string{"first", "second", "third"} {
		m.BeginSnapshot()
		before := m.EncodeMetadata(nil)
		made := apply(op.Op{Kind: op.KindTopicCreate, Name: []byte(name), Sequence: op.Sequence(m.mutation)})
		if snapshot, _ := m.NextSnapshotPiece(nil, 1<<20); string(snapshot) != string(before) {
			t.Fatalf("the snapshot has changed with %s", name)
		}
		if res := apply(publish); made.TopicID != 1 || res.Deduplicated || res.Append.Generation != m.View().Generation(1) {
			t.Fatalf("%s has id %d, and its first message %+v", name, made.TopicID, res)
		}

		digest, loaded := m.Digest(), New()
		m.BeginCheckpoint()
		err := loaded.LoadMetadata(m.EncodeMetadata(nil))
		apply(op.Op{Kind: op.KindTopicDelete, Name: []byte(name)})
		for kind, load := range []func([]byte) error{PieceLog: loaded.LoadLogPiece, PieceCursor: loaded.LoadCursorPiece} {
			for done := false; !done && err == nil; {
				var piece []byte
				piece, done = m.NextCheckpointPiece(PieceKind(kind), nil, 1<<20)
				err = load(piece)
			}
		}
		if err != nil || loaded.FinishLoad() != nil || loaded.Digest() != digest {
			t.Fatalf("the checkpoint of %s is another state: %v", name, err)
		}
	}
}
