package node

import (
	"encoding/binary"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/fault"
	"github.com/mortarmq/mortarmq/node/catchup"
	"github.com/mortarmq/mortarmq/node/replica"
	"github.com/mortarmq/mortarmq/node/store"
	"github.com/mortarmq/mortarmq/node/store/segment"
)

// repair is a node's part in mending damaged partitions, its own and those of
// the others (cluster.md, "Damaged nodes").
type repair struct {
	c       *catchUp
	mender  *catchup.Mender
	donors  [replica.NodesMax]*catchup.Donor
	log     waitLog
	readyAt clock.Instant // since when the mender is Ready, if it is
}

func newRepair(c *catchUp) *repair {
	r := &repair{c: c}
	r.mender = c.env.NewMender(r, binary.BigEndian.Uint64(c.n.config.Random[:]), c.n.config.Store.ReadChunkBytes)
	for place := range r.donors {
		r.donors[place] = c.env.NewDonor(place)
	}
	return r
}

// tick does what is due, in each turn.
func (r *repair) tick() {
	n := r.c.n
	var from *store.Store
	damaged := len(n.damages.list) > 0
	if n.phase >= phaseFollowing && (!damaged || !fault.On("repair_only_from_whole_nodes")) {
		from = n.store
	}
	for _, d := range r.donors {
		if !r.c.pace.holds() {
			d.Tick(from)
		}
	}
	if damaged && n.phase >= phaseFollowing && r.c.fetcher.Idle() {
		if _, checked := n.store.Superblock(); checked && len(r.Donors()) > 0 {
			r.mender.Begin(n.store)
		}
	}
	r.mender.Tick()
	if !r.mender.Ready() {
		r.readyAt = n.now.Mono
		return
	}
	if n.cluster.handover.active || !n.replica.VoteSaved() {
		return
	}
	if n.replica.Leads() {
		r.stepDownIfLate()
		return
	}
	n.config.Coverage.Reach("repair.switched")
	n.logf(LevelWarn, "damaged segments are repaired, with %d bytes from other nodes: recovering with them; check the disk", r.mender.Finish())
	r.log = waitLog{}
	r.c.abandon(r.c.swap.Mend)
	// To the others it is a restart: what was on the way is lost.
	for _, p := range n.cluster.peers {
		n.cluster.plane.Drop(p.ID, "this node recovers after a repair")
	}
	n.drainPeers()
}

// stepDownIfLate ends a lead that no follower has taken over for a lease. They
// may need a copy first, which this node can only give after the switch.
func (r *repair) stepDownIfLate() {
	if n := r.c.n; n.now.Mono.Sub(r.readyAt) >= n.replica.Lease() {
		n.config.Coverage.Reach("repair.leader_stepped_down")
		n.logf(LevelWarn, "no follower can take over: this node stops leading, to switch to its repaired segments")
		n.replica.StepDown(n.now.Mono)
		n.followRole()
	}
}

// Donors implements catchup.Patient.
func (r *repair) Donors() (places []int) {
	for place, up := range r.c.n.cluster.up {
		if up {
			places = append(places, place)
		}
	}
	return places
}

// NotMended implements catchup.Patient.
func (r *repair) NotMended(what *segment.Repair, why string) {
	if n := r.c.n; r.log.due(n.now.Mono) {
		n.logf(LevelError, "partition %d of topic %s is not repaired yet: %s (runbook RB-1)", what.Partition, n.topicName(what.Topic), why)
	}
}
