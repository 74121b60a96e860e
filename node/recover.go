package node

import (
	"github.com/mortarmq/mortarmq/node/internal/host"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/replica"
	"github.com/mortarmq/mortarmq/node/store"
)

// recovery is the progress of loading the state from disk at a start.
type recovery struct {
	committed op.Number // the last entry known to be committed; recovery applies the journal up to here
	replayed  int       // the number of entries that recovery has applied
}

// onEvent processes the events of a start, in this order: the
// checkpoint is loaded piece by piece, the journal entries above it are
// applied, and then the node campaigns for an epoch of its own.
func (r *recovery) onEvent(n *Node, ev *store.Event) {
	switch ev.Kind {
	case store.EventEmptyDir:
		n.cluster.Bootstrap(ev)
	case store.EventMetadataSnapshot:
		r.checkLoaded(n, n.machine.LoadMetadata(ev.Data), "metadata snapshot")
	case store.EventMetadataOp:
		r.loadMetadataOp(n, ev)
	case store.EventLogCheckpoint:
		r.checkLoaded(n, n.machine.LoadLogPiece(ev.Data), "log checkpoint")
	case store.EventCursorCheckpoint:
		r.checkLoaded(n, n.machine.LoadCursorPiece(ev.Data), "ledger checkpoint")
	case store.EventCheckpointLoaded:
		r.checkLoaded(n, n.machine.FinishLoad(), "checkpoint")
		n.store.SetLogVersion(n.view.Settings().Version)
		n.appliedHeader = op.Header{Number: ev.Number, Epoch: ev.Epoch, LogTime: ev.LogTime}
		n.appliedHash = ev.Hash
		r.committed = ev.Commit
	case store.EventEntry:
		r.replay(n, &ev.Entry)
	case store.EventRecovered:
		r.onRecovered(n, ev)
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

// checkLoaded makes the node exit if err reports that a part of the checkpoint
// could not be loaded. The part's checksum was valid, so another version of the
// program must have written it.
func (r *recovery) checkLoaded(n *Node, err error, what string) {
	if err != nil && n.phase != host.Ended {
		n.exit(true, "the "+what+" cannot be loaded: "+err.Error())
	}
}

func (r *recovery) loadMetadataOp(n *Node, ev *store.Event) {
	rest, err := n.op.Decode(ev.Data)
	if err == nil && len(rest) != 0 {
		err = op.ErrEntry
	}
	if err != nil {
		r.checkLoaded(n, err, "metadata log")
		return
	}
	n.machine.ApplyMetadata(&ev.Header, &n.op)
}

// replay applies a journal entry if it is known to be committed. Later entries
// go to the replica, because only a leader can say whether they are committed.
func (r *recovery) replay(n *Node, e *op.Entry) {
	if e.Header.Number <= r.committed {
		n.apply(e)
		r.replayed++
		return
	}
	if e.Header.Number == r.committed+1 {
		n.replica.SetApplied(replica.Position{Number: n.appliedHeader.Number, Hash: n.appliedHash}, &n.appliedHeader)
	}
	n.replica.Restore(e)
}

// onRecovered begins to take part in the replicated log.
func (r *recovery) onRecovered(n *Node, ev *store.Event) {
	if ev.Carried > 0 {
		n.config.Coverage.Reach("node.tail_carried")
	}
	if ev.Shared > 0 {
		n.config.Coverage.Reach("node.tail_shared")
	}
	if ev.Number == n.appliedHeader.Number {
		n.replica.SetApplied(replica.Position{Number: ev.Number, Hash: ev.Hash}, &n.appliedHeader)
	}
	if n.view.Retention().HasRemoved() { // the last process may have ended before it wiped the journal
		n.store.WipeJournal()
	}
	if s := n.store; s.FoundFormatVersion() != 0 && s.FoundFormatVersion() < s.FormatVersion() {
		n.logf(LevelInfo, "raised the data directory from format version %d to %d: only a backup from before leads back",
			s.FoundFormatVersion(), s.FormatVersion())
	}
	r.warnOfPause(n)
	n.downtime.load(n)
	n.logf(LevelInfo, "recovered: last op %d, entries replayed: %d", ev.Number, r.replayed)
	n.cluster.Join(ev)
}

// warnOfPause warns at each start if retention is paused, because the disk may
// then fill up.
func (r *recovery) warnOfPause(n *Node) {
	if by := n.config.RetentionPausedBy; by != "" {
		n.logf(LevelWarn, "retention is paused, so nothing is removed while this node leads: to resume it, remove %s and restart", by)
	}
}

const epochsUsedUp = "all leader epochs are used up: this data directory can still be read, but no longer served"
