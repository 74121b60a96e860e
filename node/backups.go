package node

import (
	"encoding/binary"
	"errors"

	"github.com/mortarmq/mortarmq/fault"
	"github.com/mortarmq/mortarmq/node/catchup"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/store"
	"github.com/mortarmq/mortarmq/wire"
)

// barrier returns the op of QueryBarrier. It names no topic, so it changes
// nothing, in every version.
func barrier() *op.Op { return &op.Op{Kind: op.KindForgetProducer} }

// backups answers the queries of backups (storage.md, "Backup").
type backups struct{ n *Node }

// answer answers q into a. It returns false when q has to wait.
func (b backups) answer(q *waitingQuery, a *inspect.Answer) bool {
	switch q.Kind {
	case inspect.QueryBackupBegin:
		return b.begin(q, a)
	case inspect.QueryBackupRead:
		return b.read(q.Backup, a)
	default:
		b.lender().Return(q.Backup.ID)
		return true
	}
}

func (b backups) lender() *catchup.Lender {
	n := b.n
	if n.queries.lender == nil {
		// Not Config.Random: the links between nodes need that to be secret.
		seed := binary.BigEndian.Uint64(n.config.NewClusterID[:])
		n.queries.lender = catchup.NewLender(seed, func(pin *store.Pin, why string) {
			n.logf(LevelInfo, "the backup as of op %d has ended: %s", pin.Superblock.CheckpointOp, why)
		})
		n.queries.lender.Tick(n.now.Mono, n.store)
	}
	return n.queries.lender
}

// begin waits for a checkpoint that has all that is committed, and pins it.
func (b backups) begin(q *waitingQuery, a *inspect.Answer) bool {
	n := b.n
	if q.goal == 0 && n.phase == phaseServing {
		q.goal = n.replica.Commit()
	}
	switch {
	case n.stopping:
		a.Refuse(wire.CodeMetadataReadOnly, textStopping)
	case q.goal == 0 || !n.Ready():
		a.Refuse(source{n}.NotServing())
	case len(n.damages.list) > 0:
		a.Refuse(wire.CodeReadOnlyDegraded, "a partition is damaged, so a backup would not be whole: see mortarmq broker status")
	case n.store.CheckpointOp() < q.goal && !b.lender().Full() && !fault.On("backup_of_last_checkpoint"):
		n.store.WantCheckpoint(q.goal)
		return false
	default:
		id, pin, err := b.lender().Lend(n.store)
		if err != nil {
			a.Refuse(wire.CodeBackpressure, err.Error())
			break
		}
		a.Backup = inspect.BackupAnswer{ID: id, Superblock: make([]byte, format.SuperblockSlotSize), MetadataFirst: pin.MetadataFirst}
		pin.Superblock.Put(a.Backup.Superblock, 0)
		n.logf(LevelInfo, "a backup as of op %d begins", pin.Superblock.CheckpointOp)
	}
	return true
}

func (b backups) read(q *inspect.BackupQuery, a *inspect.Answer) bool {
	data, size, ready, err := b.lender().Read(q.ID, q.Path, q.Offset, len(q.Into))
	switch {
	case errors.Is(err, catchup.ErrPath):
		a.Refuse(wire.CodeMalformedPayload, err.Error())
	case err != nil:
		a.Refuse(wire.CodeInternal, err.Error())
	}
	a.Backup.Read, a.Backup.Size = copy(q.Into, data), size
	b.n.work.Copy(len(data))
	return ready
}
