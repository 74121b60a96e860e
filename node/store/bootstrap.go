package store

import (
	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/internal/membership"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/store/inflight"
)

// bootstrapStage is the stage of a bootstrapper, in order.
type bootstrapStage uint8

const (
	bootstrapDirs            bootstrapStage = iota // the directories are made
	bootstrapJournal                               // the journal prepares its first file
	bootstrapCloseSuperblock                       // only after a shortage: it may still be open
	bootstrapSuperblock                            // the superblock is written under a temporary name
	bootstrapRename                                // it gets its name
	bootstrapSyncName                              // and the name is synced
	bootstrapDone
)

// bootstrapper makes an empty directory a node's. It makes the directories, the
// first journal file, and last the superblock, which has a temporary name until
// it is whole. If it is interrupted before the rename, the directory still
// counts as empty. All stages can be repeated.
type bootstrapper struct {
	store    *Store
	requests inflight.Requests
	stage    bootstrapStage

	// For the superblock.
	learner   bool
	clustered bool
	joins     membership.JoinState
}

// dataDirs are the directories of a store, parents first.
var dataDirs = [...]string{"journal", "metadata", "metadata/quarantine", "topics", "checkpoints"}

// Bootstrap initializes an empty directory for the node id. It is the answer to
// EventEmptyDir. EventRecovered follows. learner says that the node has lost
// its data: see SetVote.
func (s *Store) Bootstrap(id Identity, learner bool) {
	if s.state != stateEmptyDir {
		panic("store: Bootstrap of a directory that is not empty")
	}
	if id.NodeID != s.options.NodeID || id.ClusterID == [16]byte{} {
		panic("store: Bootstrap with an identity that is not this node's")
	}
	s.state, s.identity, s.bootstrapper.learner = stateBootstrapping, id, learner
	s.bootstrapper.clustered = s.options.Membership.clustered()
	if s.options.Membership == MembershipAcceptJoins && s.options.FormatVersion >= feature.Membership {
		s.bootstrapper.joins = membership.AcceptsJoins
	}
	s.newSegments()
	s.bootstrapper.enter(bootstrapDirs)
}

// Join is Bootstrap for a learner in a cluster that has recorded m. The
// directory is then of that cluster's kind, whatever the configuration says.
func (s *Store) Join(id Identity, m *membership.Membership) {
	s.Bootstrap(id, true)
	s.bootstrapper.clustered = !m.BeganAlone
	switch {
	case m.Node(id.NodeID).Role != membership.Voter:
		s.bootstrapper.joins = membership.Joining
	case m.BeganAlone:
		s.bootstrapper.joins = membership.Joined
	}
}

func (b *bootstrapper) enter(stage bootstrapStage) {
	b.stage = stage
	b.submit()
}

// submit queues the requests of the current stage.
func (b *bootstrapper) submit() {
	s := b.store
	switch b.stage {
	case bootstrapDirs:
		for _, dir := range dataDirs {
			b.requests.Submit(&s.queue, disk.Request{Kind: disk.KindMkdir, Lane: disk.LaneBackground, Path: dir})
		}
		b.requests.Submit(&s.queue, disk.Request{Kind: disk.KindSyncDir, Lane: disk.LaneBackground, Path: "metadata"})
		b.requests.Submit(&s.queue, disk.Request{Kind: disk.KindSyncDir, Lane: disk.LaneBackground})
		syncRoot(&b.requests, &s.queue)
	case bootstrapCloseSuperblock:
		b.requests.Submit(&s.queue, disk.Request{Kind: disk.KindClose, Lane: disk.LaneJournal, Handle: handleSuperblock})
	case bootstrapSuperblock:
		both := disk.AlignedBuffer(format.SuperblockSize)
		s.superblock.writing.Put(both, 0)
		s.superblock.writing.Put(both[format.SuperblockSlotSize:], 1)
		for _, r := range [...]disk.Request{
			{Kind: disk.KindOpen, Flags: disk.FlagCreate | disk.FlagDirect, Path: superblockTemp},
			{Kind: disk.KindTruncate},
			{Kind: disk.KindWrite, Buf: both},
			{Kind: disk.KindSync},
		} {
			r.Lane, r.Handle = disk.LaneJournal, handleSuperblock
			b.requests.Submit(&s.queue, r)
		}
	case bootstrapRename:
		b.requests.Submit(&s.queue, disk.Request{Kind: disk.KindRename, Lane: disk.LaneJournal, Path: superblockTemp, Path2: superblockPath})
	case bootstrapSyncName:
		b.requests.Submit(&s.queue, disk.Request{Kind: disk.KindSyncDir, Lane: disk.LaneJournal})
	}
}

// repeat submits the current stage again after a shortage.
func (b *bootstrapper) repeat() {
	if b.stage == bootstrapSuperblock {
		b.stage = bootstrapCloseSuperblock
	}
	b.submit()
}

// syncRoot makes the name of the data directory itself durable. Every start
// does it: the process that made the directory may have died before its sync.
func syncRoot(r *inflight.Requests, q *inflight.Queue) {
	r.Submit(q, disk.Request{Kind: disk.KindSyncRoot, Lane: disk.LaneBackground})
}

// complete enters the next stage. A failure that is no shortage ends the start:
// nothing was promised yet.
func (b *bootstrapper) complete(c *disk.Completion) {
	s := b.store
	if !b.requests.Complete(c) || s.state == stateEnded {
		return
	}
	switch {
	case b.stage == bootstrapCloseSuperblock: // whether it was open or not
		b.enter(bootstrapSuperblock)
		return
	case s.startRetry.afterShortage(&b.requests):
		return
	case b.requests.Err != disk.OK:
		s.fail(b.requests.Err, "the data directory")
		return
	}
	switch b.stage {
	case bootstrapDirs:
		b.stage = bootstrapJournal
		s.journal.Bootstrap(s.identity.ClusterID)
	case bootstrapSuperblock:
		b.enter(bootstrapRename)
	case bootstrapRename:
		b.enter(bootstrapSyncName)
	case bootstrapSyncName:
		b.stage = bootstrapDone
		s.superblock.durable = s.superblock.writing
		s.superblock.wanted = s.superblock.writing
		s.journal.Stream(1)
		s.handleJournalEvents()
	}
}

// writeSuperblock continues when the journal has its first file.
func (b *bootstrapper) writeSuperblock() {
	s := b.store
	s.superblock.writing = format.Superblock{
		FormatVersion: s.options.FormatVersion, Revision: 1, JournalFirst: 1,
		NodeID: s.identity.NodeID, ClusterID: s.identity.ClusterID, Lineage: s.identity.Lineage,
		Learner: b.learner, Clustered: b.clustered, Joins: b.joins,
	}
	b.enter(bootstrapSuperblock)
}
