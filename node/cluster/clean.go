package cluster

import (
	"encoding/binary"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/cluster/quorum"
	"github.com/mortarmq/mortarmq/node/internal/host"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/replica"
)

// While an erasure waits for the nodes, each follower and standby reports to
// the leader how far its files are clean (peers.md, "Erasures").
const (
	kindClean  = 119
	cleanBytes = 1 + 8 + 8
)

// cleanReport says that a node's files had nothing that was removed up to the
// entry cleanTo, when it had applied the entry applied.
type cleanReport struct{ cleanTo, applied op.Number }

// cleanReports has the last report of each node since its link came up.
type cleanReports struct {
	of     [quorum.IndexesMax]cleanReport
	sendAt clock.Instant
}

// ownReport says that nothing is clean during a copy or a repair, whose files
// the store does not know.
func (c *replicated) ownReport() cleanReport {
	if c.repairs.HasForeignFiles() {
		return cleanReport{}
	}
	return cleanReport{c.node.Store().CleanTo(), c.node.Applied()}
}

// tick needs no timer, because the leader's entries cause enough turns.
func (r *cleanReports) tick(c *replicated) {
	if c.node.View().Erasures().LastRemoved() == 0 || c.node.Phase() != host.Following || c.node.Now() < r.sendAt {
		return
	}
	r.sendAt = c.node.Now().Add(reportEvery / 2)
	if leader, known := c.node.Replica().Leader(); known && leader != c.self {
		be, own := binary.BigEndian, c.ownReport()
		c.plane.Send(c.id(leader), false, be.AppendUint64(be.AppendUint64([]byte{kindClean}, uint64(own.cleanTo)), uint64(own.applied)))
	}
}

func (r *cleanReports) receive(peerIndex int, data []byte) error {
	if len(data) != cleanBytes {
		return replica.ErrMessage
	}
	r.of[peerIndex] = cleanReport{op.Number(binary.BigEndian.Uint64(data[1:])), op.Number(binary.BigEndian.Uint64(data[9:]))}
	return nil
}

func (c *replicated) Unclean(removed, applied op.Number) (ids []uint16) {
	c.clean.of[c.self] = c.ownReport()
	for peerIndex := range c.members.all.All() {
		if r := c.clean.of[peerIndex]; r.cleanTo < removed || r.applied < applied {
			ids = append(ids, c.id(peerIndex))
			if peerIndex != c.self && !c.up.Has(peerIndex) {
				// The others keep their journals for it, so it is the cause.
				return []uint16{c.id(peerIndex)}
			}
		}
	}
	return ids
}

func (s *single) Unclean(removed, _ op.Number) []uint16 {
	if s.node.Store().CleanTo() < removed {
		return []uint16{s.config.Self}
	}
	return nil
}

// TextDamagedCleaner is the CleaningTrouble of a node with damage.
const TextDamagedCleaner = "has a damaged partition, and cannot clean its files until that is repaired"

func (c *replicated) CleaningTrouble(id uint16) string {
	switch peerIndex := c.roster.Index(id); {
	case peerIndex == c.self:
	case !c.up.Has(peerIndex):
		return "is down, and has not cleaned its files: start it, or remove it from the cluster"
	case c.fitness.damaged[peerIndex]:
		return TextDamagedCleaner
	}
	return ""
}

func (s *single) CleaningTrouble(uint16) string { return "" }
