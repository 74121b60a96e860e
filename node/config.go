package node

import (
	"cmp"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/fault"
	"github.com/mortarmq/mortarmq/internal/lineage"
	"github.com/mortarmq/mortarmq/internal/membership"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/internal/limits"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/replica"
	"github.com/mortarmq/mortarmq/node/session"
	"github.com/mortarmq/mortarmq/node/store"
	"github.com/mortarmq/mortarmq/wire"
)

// Config is the configuration of a node. Only NewClusterID and Store.NodeID
// must be set.
type Config struct {
	// NewClusterID is the id of a cluster that this node creates. It is random.
	NewClusterID [16]byte
	// Version is the program's version, for QueryBroker and SERVER_INFO.
	Version string
	// Settings go into each EpochStart of this node. Fields that are 0 get
	// their defaults. SegmentMaxBytes is that of Store. Version is
	// the highest that the node uses: the key format_version lowers it, and so
	// does Store.KeepFormat.
	Settings op.Settings
	// DrainMax bounds the drain after InputStop. Default 8 s.
	DrainMax clock.Duration
	Session  session.Config
	Store    store.Options
	// Peers are the one or three founders of a cluster. A node with neither
	// Peers nor Join is a single node. Secret is what the nodes have in common,
	// and Random is fresh for each process.
	Peers  []Peer
	Secret []byte
	// LeaderPriority has the ids of peers in the order in which they should
	// lead. The first one campaigns soonest when the leader falls silent, and
	// those that it leaves out come last.
	LeaderPriority []uint16
	Random         [32]byte
	Timeouts       Timeouts
	// HeldBytesMax bounds the records that a follower keeps in memory for
	// damaged partitions. Default 256 MiB.
	HeldBytesMax int64
	// TurnEntries replaces the bound of the entries that a turn visits, for
	// tests. 0 stands for work.EntriesMax.
	TurnEntries int
	// TopicIDs is how many topics get fresh ids before those of deleted ones
	// are given again. It is for tests. Default wire.MaxTopicPairs.
	TopicIDs int
	// PendingBytesMax replaces replica.PendingBytesMax.
	PendingBytesMax int
	// Coverage counts the states that a simulator run reaches. It is nil in
	// production.
	Coverage *fault.Coverage
	// OnApplied shows each applied op to a checker. It is nil in production.
	OnApplied func(*op.Header, *op.Op, *machine.Result)
	// OnProposed shows a checker each op that sessions, operators and retention
	// propose, with the log time. It is nil in production.
	OnProposed func(*op.Op, op.LogMillis)
	// Calendar gives schedules their times. Without one the node refuses to set
	// them, and fires none.
	Calendar Calendar
	// Retention has the values for topics and groups without their own: of
	// retention, and of every other setting that has no field in Settings or
	// Session. Apply never sees them.
	Retention op.Overrides
	// HistoryMaxBytes bounds the histories of all queues. Default: a tenth of
	// the disk.
	HistoryMaxBytes int64
	// RetentionPausedBy names what keeps this node from removing anything while
	// it leads, for the log. Default: nothing does.
	RetentionPausedBy string
	// Join has addresses at which other nodes listen for peers.
	Join []string
	// Advertise has this node's own addresses. Default: its entry in Peers.
	Advertise Peer
	// Members guards against a second cluster, and against members whose
	// configurations differ. Default: off.
	Members membership.Options
	// PortLimits, if set, appends the use of the limits that a port enforces
	// outside the node. They are only reported. It must not block.
	PortLimits func([]limits.Use) []limits.Use
}

func (c *Config) setDefaults() {
	c.Settings = c.Settings.WithDefaults()
	s := &c.Settings
	s.Version = cmp.Or(s.Version, format.Newest)
	c.Store.FormatVersion = max(s.Version, format.OldestPinned)
	c.Store.Draw = lineage.NewDraw(c.NewClusterID[:])
	s.SegmentMaxBytes = uint32(cmp.Or(c.Store.SegmentMaxBytes, 64<<20)) &^ (format.SegmentMaxUnit - 1)
	c.PendingBytesMax, c.Store.Coverage = cmp.Or(c.PendingBytesMax, replica.PendingBytesMax), c.Coverage
	c.TopicIDs = cmp.Or(c.TopicIDs, wire.MaxTopicPairs)
	c.Timeouts.setDefaults()
	if c.DrainMax == 0 {
		c.DrainMax = 8 * clock.Second
	}
	if !c.single() {
		if c.Advertise.Addr == "" {
			c.Advertise, _ = c.founder()
		}
		c.Advertise.ID = c.Store.NodeID
		c.Session.Quorum = true
		c.Session.Joins = len(c.Join) > 0
		c.Session.AdvertisedAddr = c.Advertise.ClientAddr
	}
	c.Session.Version, c.Session.DeliveryMaxAttempts = c.Version, s.DeliveryMaxAttempts
	c.Session.Defaults = c.Retention
}
