package replica

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/node/internal/quorum"
	"github.com/mortarmq/mortarmq/node/op"
)

// A commit needs the leader's own flush, so a leader steps down if its disk
// delays commits. It compares itself with the followers: if all disks are slow,
// an election would only make things worse.

const (
	// hungFactor is how many times longer than a follower the leader may take
	// for one batch. A disk of the same speed can take six times as long: for a
	// new journal file, and for what is in its queue.
	hungFactor = 8
	// After hungTimeouts disk timeouts slowFactor is enough. A follower's time
	// includes the link, so a large batch could excuse a dead disk for minutes.
	hungTimeouts = 10
	// A leader is slow if a majority is slowFactor times as fast for
	// slowBatches batches in a row.
	slowFactor  = 4
	slowBatches = 3
	// SlowShare is the part of Config.DiskTimeout from which on a sync is slow.
	SlowShare = 12
)

// race times how long each node takes to flush the batch that the leader sealed
// last.
type race struct {
	last  op.Number // of the batch; 0: the leader has flushed all
	began clock.Instant
	took  [quorum.IndexesMax]clock.Duration // 0: the node has not flushed it yet

	lost      int // races in a row in which the leader was slow
	lostSince clock.Instant
	lostUntil clock.Instant
}

func (c *race) begin(now clock.Instant, last op.Number) {
	c.last, c.began, c.took = last, now, [quorum.IndexesMax]clock.Duration{}
}

// onFlushed records how far a follower has flushed.
func (c *race) onFlushed(now clock.Instant, index int, flushed op.Number) {
	if c.last != 0 && flushed >= c.last && c.took[index] == 0 {
		c.took[index] = max(1, now.Sub(c.began))
	}
}

// endRace is called when the leader has flushed something.
func (r *Replica) endRace(now clock.Instant) {
	c := &r.race
	if c.last == 0 || r.flushed < c.last {
		return
	}
	c.last = 0
	own := now.Sub(c.began)
	var faster quorum.Set
	for i := range r.otherVoters().All() {
		if took := c.took[i]; took != 0 && took*slowFactor <= own {
			faster = faster.With(i)
		}
	}
	// Without this disk, a commit would need a majority of followers.
	if !r.voters.Won(faster) || own < r.config.DiskTimeout/SlowShare {
		c.lost = 0
		return
	}
	if c.lost == 0 {
		c.lostSince = c.began
	}
	c.lost++
	c.lostUntil = now
}

// Outpaced reports whether this leader has been much slower than a majority
// for two disk timeouts. It still commits, so it can hand over in good order.
func (r *Replica) Outpaced() bool {
	c := &r.race
	return r.Leads() && c.lost >= slowBatches && c.lostUntil.Sub(c.lostSince) >= 2*r.config.DiskTimeout
}

// sealsAhead reports whether to seal the oldest batch of the queue although the
// Log is busy. The followers then get it, and their flushes show whether their
// disks are faster.
func (r *Replica) sealsAhead(now clock.Instant) bool {
	return !r.isOnlyVoter() && r.race.last == 0 && !r.truncating && now.Sub(r.queuedAt) >= r.heartbeat()
}

// stepDownIfDiskHangs ends the lead of a node whose oldest op has waited too
// long for its disk, whatever the disk is busy with. It tells the fastest
// follower to campaign.
func (r *Replica) stepDownIfDiskHangs(now clock.Instant) {
	c := &r.race
	began := c.began
	if r.truncating && len(r.queue) > 0 {
		began = r.queuedAt // nothing can be sealed, and so there is no race
	} else if c.last == 0 {
		return
	}
	waited := now.Sub(began)
	if waited < r.config.DiskTimeout {
		return
	}

	factor := clock.Duration(hungFactor)
	if waited >= hungTimeouts*r.config.DiskTimeout {
		factor = slowFactor
	}

	best := nobody
	for i := range r.others().All() {
		if !r.peers[i].mayLead() {
			continue
		}
		faster := c.took[i] != 0 && c.took[i]*factor <= waited
		if (faster || r.truncating) && (best == nobody || c.took[i] < c.took[best]) {
			best = i
		}
	}
	if best == nobody {
		return
	}
	r.config.Coverage.Reach("replica.slow_disk")
	r.send(best, Message{Kind: KindCampaign})
	r.becomeFollower(now)
	r.gaveWay = true
}

// stillHung reports whether this node gave up the lead because of its disk, and
// its journal has not caught up since. It must not campaign then. It could
// commit nothing, and might win each time: a vote is written to another file.
func (r *Replica) stillHung() bool {
	return r.gaveWay && (r.truncating || r.flushed < r.last.Number)
}
