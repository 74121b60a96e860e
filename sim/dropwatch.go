package sim

import (
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/sim/internal/waiver"
)

// dropWatch checks a node of a cluster that drops its data to free disk space.
// Both other nodes must be voters, and must have every committed entry that it
// drops.
type dropWatch struct {
	blindCheck
	applied op.Number     // the highest since its disk was last empty
	flushed op.Number     // the highest that it has reported as a voter since then
	wipedAt clock.Instant // 0: never
	dropped bool          // it has dropped its data, and is not a voter again yet
}

// beforeEffects looks for the write with which the node drops its data.
func (d *dropWatch) beforeEffects(n *simNode, _ []net.Request, reqs []disk.Request) {
	if n.process.Votes() {
		d.dropped = false
	}
	if n.process.Ready() {
		d.applied = max(d.applied, n.process.Applied())
		d.flushed = max(d.flushed, n.w.promises.nodes[n.slot].flushed)
		return
	}
	for i := range reqs {
		if s, ok := writtenSuperblock(&reqs[i]); ok && s.Dropped && !d.dropped && n.slot != twinSlot {
			d.checkDrop(n, &s)
			*d = dropWatch{wipedAt: d.wipedAt, dropped: true}
		}
	}
}

func writtenSuperblock(r *disk.Request) (s format.Superblock, ok bool) {
	if r.Kind != disk.KindWrite || len(r.Buf) != format.SuperblockSlotSize {
		return s, false
	}
	s, err := format.DecodeSuperblock(r.Buf, uint8(r.Offset/format.SuperblockSlotSize))
	return s, err == nil
}

func (d *dropWatch) checkDrop(n *simNode, s *format.Superblock) {
	w := n.w
	committed := op.Number(len(w.replicas.log) - 1)
	givenUp := min(committed, max(d.applied, w.promises.nodes[n.slot].flushed))
	if !s.Learner {
		w.Fail(PropertyPromise, "%s drops its log, and stays a voter", n.net.Name())
	}
	if slices.ContainsFunc(w.nodes, func(o *simNode) bool { return o.binaryVersion() < format.VersionFourth }) {
		w.Fail(PropertyAgreement, "%s drops its data beside a node that knows no permits", n.net.Name())
	}
	for _, other := range w.nodes {
		if other == n || w.Waived(PropertyPromise, "the others have what a node drops", w.model.ifSpoiled(other),
			waiver.When(other.swapped, "the disks are swapped"), waiver.When(wipedUnnoticed(other, n), "a disk was just wiped"),
		) {
			continue
		}
		if has := max(other.drop.applied, other.drop.flushed); has < givenUp || other.durableSuperblock().Learner {
			w.Fail(PropertyPromise, "%s drops its log up to entry %d, but %s is a learner, or has only %d", n.net.Name(), givenUp, other.net.Name(), has)
		}
	}
}

// wipedUnnoticed reports whether permitted may have got its permit before n
// lost its disk. That is possible if the disk was lost a moment ago, or if a
// fault may have delayed the leader or the permit.
func wipedUnnoticed(n, permitted *simNode) bool {
	at := n.drop.wipedAt
	return at != 0 && (n.w.Now.Sub(at) < troubleEchoes || slices.ContainsFunc(n.w.nodes, func(other *simNode) bool {
		if other == permitted {
			return other.pausedUntil > at
		}
		return other != n && max(other.troubledUntil, other.splitUntil) > at.Add(-clock.Second)
	}))
}
