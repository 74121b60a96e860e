package sim

import (
	"encoding/binary"

	"github.com/mortarmq/mortarmq/checker"
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/disk"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/op"
)

// wallSteps are the forward steps of a node's wall clock since the node last
// recorded the clock in an entry. After a restart they look like downtime. No
// other step may shift a delay.
type wallSteps struct {
	blindCheck
	ahead clock.Duration
	// recordedBy is an entry that is appended after the last step; 0: not
	// known.
	recordedBy op.Number
	wasReady   bool // after its last turn
}

func (s *wallSteps) add(by clock.Duration) {
	if by > 0 {
		s.ahead, s.recordedBy = s.ahead+by, 0
	}
}

// beforeEffects forgets the steps when the node has recorded its clock after
// them.
func (s *wallSteps) beforeEffects(n *simNode, _ []net.Request, _ []disk.Request) {
	ready := n.process.Ready()
	if s.wasReady && !ready {
		s.started(n) // after a repair it reads its journal again, as a start does
	}
	s.wasReady = ready
	if s.ahead == 0 || !ready {
		return
	}
	if s.recordedBy != 0 && n.process.Applied() >= s.recordedBy {
		s.ahead, s.recordedBy = 0, 0
		return
	}
	for i := range n.out.Disk {
		r := &n.out.Disk[i]
		if r.Kind != disk.KindWrite || r.Lane != disk.LaneJournal || s.recordedBy != 0 {
			continue
		}
		// This write may repeat one from before the step. The next one does
		// not.
		if string(r.Buf[:4]) == format.JournalWriteMagic {
			first, entries := binary.BigEndian.Uint64(r.Buf[24:]), binary.BigEndian.Uint32(r.Buf[36:])
			s.recordedBy = op.Number(first) + op.Number(entries) // 0 without entries
		}
	}
}

// started tells the checker by how much delays may end early from now on.
func (s *wallSteps) started(n *simNode) {
	w := n.w
	s.recordedBy, s.wasReady = 0, false
	if s.ahead > 0 {
		w.Rec.History.FalseDowntimes = append(w.Rec.History.FalseDowntimes, checker.FalseDowntime{At: checker.Time(w.Now), Length: checker.Time(s.ahead)})
	}
}
