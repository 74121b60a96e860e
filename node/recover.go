package node

import (
	"github.com/mortarmq/mortarmq/fault"
	"github.com/mortarmq/mortarmq/node/internal/host"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/replica"
	"github.com/mortarmq/mortarmq/node/store"
)

// onRecoveryEvent processes the events of a start, in this order: the
// checkpoint is loaded piece by piece, the journal entries above it are
// applied, and then the node campaigns for an epoch of its own.
func (n *Node) onRecoveryEvent(ev *store.Event) {
	switch ev.Kind {
	case store.EventEmptyDir:
		n.cluster.Bootstrap(ev)
	case store.EventMetadataSnapshot:
		n.checkLoaded(n.machine.LoadMetadata(ev.Data), "metadata snapshot")
	case store.EventMetadataOp:
		n.loadMetadataOp(ev)
	case store.EventLogCheckpoint:
		n.checkLoaded(n.machine.LoadLogPiece(ev.Data), "log checkpoint")
	case store.EventCursorCheckpoint:
		n.checkLoaded(n.machine.LoadCursorPiece(ev.Data), "ledger checkpoint")
	case store.EventCheckpointLoaded:
		n.checkLoaded(n.machine.FinishLoad(), "checkpoint")
		n.store.SetLogVersion(n.view.Settings().Version)
		n.appliedHeader = op.Header{Number: ev.Number, Epoch: ev.Epoch, LogTime: ev.LogTime}
		n.appliedHash, n.committed = ev.Hash, ev.Commit
	case store.EventEntry:
		n.replay(&ev.Entry)
	case store.EventRecovered:
		n.onRecovered(ev)
	case store.EventTornTail:
		n.config.Coverage.Reach("node.torn_tail")
		n.logf(LevelWarn, "removed an unsynced end from the journal: %s offset %d (%s); nothing in it was acknowledged", ev.Path, ev.Offset, ev.What)
	case store.EventRepaired:
		n.config.Coverage.Reach("node.segment_cut_back")
		n.logf(LevelDebug, "recovery repaired %s at offset %d", ev.Path, ev.Offset)
	case store.EventDropped:
		n.repairs.ResumeDrop()
	case store.EventRefused:
		n.exit(true, ev.What)
		n.out.Exit.Err = ev.Err
	default:
		n.logf(LevelDebug, "store: %s", ev.Kind.String())
	}
}

// checkLoaded ends the node when a part of the checkpoint cannot be loaded. Its
// checksum was valid, so another version of the program wrote it.
func (n *Node) checkLoaded(err error, what string) {
	if err != nil && n.phase != host.Ended {
		n.exit(true, "the "+what+" cannot be loaded: "+err.Error())
	}
}

func (n *Node) loadMetadataOp(ev *store.Event) {
	rest, err := n.op.Decode(ev.Data)
	if err == nil && len(rest) != 0 {
		err = op.ErrEntry
	}
	if err != nil {
		n.checkLoaded(err, "metadata log")
		return
	}
	n.machine.ApplyMetadata(&ev.Header, &n.op)
}

// replay applies an entry that is known to be committed. The replica gets the
// others: whether they are is for a leader to say.
func (n *Node) replay(e *op.Entry) {
	if fault.On("uncommitted_replayed") {
		n.committed = max(n.committed, e.Header.Number)
	}
	if e.Header.Number <= n.committed {
		n.apply(e)
		n.replayed++
		return
	}
	if e.Header.Number == n.committed+1 {
		n.replica.SetApplied(replica.Position{Number: n.appliedHeader.Number, Hash: n.appliedHash}, &n.appliedHeader)
	}
	n.replica.Restore(e)
}

// onRecovered begins to take part in the replicated log.
func (n *Node) onRecovered(ev *store.Event) {
	if ev.Carried > 0 {
		n.config.Coverage.Reach("node.tail_carried")
	}
	if ev.Shared > 0 {
		n.config.Coverage.Reach("node.tail_shared")
	}
	if ev.Number == n.appliedHeader.Number {
		n.replica.SetApplied(replica.Position{Number: ev.Number, Hash: ev.Hash}, &n.appliedHeader)
	}
	if n.view.HasRemoved() { // the last life may have ended before its wipe
		n.store.WipeJournal()
	}
	n.warnOfPause()
	n.recoverDowntime()
	n.logf(LevelInfo, "recovered: last op %d, entries replayed: %d", ev.Number, n.replayed)
	n.cluster.Join(ev)
}

const epochsUsedUp = "all leader epochs are used up: this data directory can still be read, but no longer served"
