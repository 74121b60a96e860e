package plan

import (
	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/sim/prng"
)

// A scripted start is a few faults that must happen in a certain order, which
// random plans hardly ever produce. Each function begins one at an instant at
// which the cluster is healthy, and returns for how long no other fault may
// happen.
var scriptedStarts = []func(g *generator, r *prng.Rand, at clock.Duration) clock.Duration{
	(*generator).forkAndSlowReads,
	(*generator).learnerAlone,
	(*generator).followerLies,
	(*generator).journalUnreadable,
	(*generator).crashInCopy,
	(*generator).twin,
	(*generator).staleLeader,
	(*generator).followerAhead,
	(*generator).leaderAlone,
	(*generator).electionInCopy,
}

// scriptedStart draws one of scriptedStarts, or none, and returns when it ends.
func (g *generator) scriptedStart(r *prng.Rand) clock.Duration {
	rare, at := r.Bool(300), between(r, 2500, 3500)
	switch {
	case !rare:
		return at + scriptedStarts[r.Intn(len(scriptedStarts))](g, r, at)
	case r.Bool(350):
		return at + g.longFork(r, at)
	case r.Bool(400):
		return at + g.repairUnderCheckpoints(r, at)
	case r.Bool(600):
		return at + g.upgradeWithoutThird(r, at)
	}
	return clock.Second
}

// between draws a span from limits in milliseconds.
func between(r *prng.Rand, low, high int64) clock.Duration {
	return clock.Duration(r.Range(low, high)) * clock.Millisecond
}

func hits(nodes string) Arg { return word("node", nodeWords, nodes) }

// longFork brings a leader back just after it is replaced. Its log is longer
// than that of its successor, whose clients are stalled. Their link breaks
// before the fork is found, so a heartbeat names an entry that differs.
func (g *generator) longFork(r *prng.Rand, at clock.Duration) clock.Duration {
	away := between(r, 5100, 5600) // the links end, and its entries with them
	g.add(r, at, "split", num("for", away))
	for id := range g.nextClient {
		g.add(r, at+clock.Second, "client_stall", num("client", id), num("for", away+2*clock.Second))
	}
	g.add(r, at+away, "disk_stall", word("lane", laneWords, "read"), num("for", 2500*clock.Millisecond))
	g.add(r, at+away+1500*clock.Millisecond, "cut_all")
	return away + 3*clock.Second
}

// forkAndSlowReads brings a leader back with entries that nobody else has. It
// gets heartbeats while its successor waits for the journal.
func (g *generator) forkAndSlowReads(r *prng.Rand, at clock.Duration) clock.Duration {
	alone, away := between(r, 150, 1000), between(r, 5500, 7000)
	g.add(r, at, "split", num("for", away))
	g.add(r, at+alone, "kill")
	g.add(r, at+away, "disk_stall", word("lane", laneWords, "read"), forMillis(r, 1500, 3000))
	return away + 2*clock.Second
}

// learnerAlone restarts a learner, which then reaches the leader alone.
func (g *generator) learnerAlone(r *prng.Rand, at clock.Duration) clock.Duration {
	g.add(r, at, "wipe", hits("follower"))
	g.add(r, at, "disk_stall", word("lane", laneWords, "read"), num("for", 1500*clock.Millisecond))
	at += between(r, 500, 1500)
	g.add(r, at, "split", hits("follower"), word("from", nodeWords, "third"), forMillis(r, 2000, 4000))
	g.add(r, at, "kill", hits("follower"))
	return 4 * clock.Second
}

// fewCheckpoints keeps checkpoints and new journal files out of a scripted
// start.
func (g *generator) fewCheckpoints() {
	g.plan.setKnob("checkpoint_every", 5*second)
	g.plan.setKnob("checkpoint_bytes", 1<<20)
	g.plan.setKnob("journal_file_min_bytes", 1<<20)
	g.plan.setKnob("journal_file_bytes", 1<<20)
}

// followerLies brings a follower back with less than it has reported.
func (g *generator) followerLies(r *prng.Rand, at clock.Duration) clock.Duration {
	g.fewCheckpoints()
	lies := between(r, 100, 600)
	g.add(r, at, "sync_lie", hits("follower"), num("n", -1))
	g.add(r, at+lies, "power_loss", hits("victim"), num("down", between(r, 2, 500)))
	g.add(r, at+lies+clock.Millisecond, "sync_lie", hits("follower"), num("n", 0))
	return 4 * clock.Second
}

// journalUnreadable spoils entries on the leader that a follower lacks. The
// follower asks for a checkpoint, which may be older than its log.
func (g *generator) journalUnreadable(r *prng.Rand, at clock.Duration) clock.Duration {
	g.fewCheckpoints()
	at += 3 * clock.Second // after the first one
	away := between(r, 500, 1500)
	g.add(r, at, "kill", hits("follower"), num("down", away))
	g.add(r, at+away-200*clock.Millisecond, "bit_rot", num("n", 3))
	return away + 6*clock.Second
}

// crashInCopy cuts the power of a node that copies a checkpoint.
func (g *generator) crashInCopy(r *prng.Rand, at clock.Duration) clock.Duration {
	g.add(r, at, "wipe", hits("follower"))
	g.add(r, at+clock.Millisecond, "power_loss", hits("victim"), num("on", onCopy+r.Intn(3)))
	return 2 * clock.Second
}

// twin runs two machines with the same node id. That is safe only while the
// links of the first stay up (cluster.md, "Peer plane").
func (g *generator) twin(r *prng.Rand, at clock.Duration) clock.Duration {
	lasts := between(r, 500, 5000)
	g.add(r, at+clock.Second, "twin", hits([]string{"n1", "n2"}[r.Intn(2)]), num("copy", r.Intn(2)), num("for", lasts))
	return lasts + 2*clock.Second
}

// staleLeader keeps a leader from its followers but not from its clients, while
// its successor makes topics. A raw client asks both for them.
func (g *generator) staleLeader(r *prng.Rand, at clock.Duration) clock.Duration {
	away := between(r, 7000, 9000)
	g.add(r, at, "split", num("for", away))
	g.add(r, at+4500*clock.Millisecond, "topic_churn", num("n", 4))
	g.addClient(r, at+5500*clock.Millisecond, "raw_client", num("topic", 0), num("group", 0), num("lookups", 30))
	return away
}

// followerAhead gives one follower entries that the leader then loses before
// its own sync. The other two elect without that follower.
func (g *generator) followerAhead(r *prng.Rand, at clock.Duration) clock.Duration {
	ahead, away := between(r, 200, 600), between(r, 4000, 7000)
	g.add(r, at, "split", hits("third"), num("for", ahead))
	g.add(r, at, "disk_stall", word("lane", laneWords, "journal"), num("for", ahead+clock.Millisecond))
	g.add(r, at, "topic_churn", num("n", 1)) // an entry, before the stall holds up the write of an idle journal
	g.add(r, at+ahead, "split", hits("follower"), num("for", away))
	g.add(r, at+ahead, "power_loss", num("down", clock.Millisecond))
	return ahead + away + 2*clock.Second
}

// leaderAlone lets a leader refuse changes and then go on in the same epoch. A
// raw client has a backlog then, so deliveries are refused and undone.
func (g *generator) leaderAlone(r *prng.Rand, at clock.Duration) clock.Duration {
	away := between(r, 1500, 2500)
	id := g.addClient(r, 0, "raw_client", num("topic", 0), num("group", 1))
	g.add(r, at-800*clock.Millisecond, "client_stall", num("client", id), num("for", 2*clock.Second))
	g.add(r, at, "kill", hits("followers"), num("down", away))
	return away + 3*clock.Second
}

// electionInCopy changes the leader while a node copies a checkpoint slowly.
func (g *generator) electionInCopy(r *prng.Rand, at clock.Duration) clock.Duration {
	g.plan.setKnob("checkpoint_every", 300*millisecond)
	g.plan.setKnob("journal_file_bytes", 32<<10)
	g.add(r, at, "wipe", hits("follower"))
	g.add(r, at+500*clock.Millisecond, "disk_stall", hits("victim"), word("lane", laneWords, "background"), num("for", 2*clock.Second))
	g.add(r, at+between(r, 1100, 2000), "handover")
	return 4 * clock.Second
}

// repairUnderCheckpoints spoils segments that grow, and starts a group that
// reads them. Checkpoints are due all the time while the node repairs them.
func (g *generator) repairUnderCheckpoints(r *prng.Rand, at clock.Duration) clock.Duration {
	g.plan.setKnob("checkpoint_every", 300*millisecond)
	g.plan.setKnob("checkpoint_bytes", 4<<10)
	g.plan.setKnob("segment_bytes", 256<<10)
	g.plan.setKnob("tail_bytes", 1)
	g.plan.setKnob("carry_bytes", 1)
	g.add(r, at, "segment_rot")
	g.add(r, at, "segment_rot")
	g.addClient(r, at, "consumer", num("topic", 0), num("group", 1))
	g.add(r, at, "slow_peers", num("delay", between(r, 20, 300)), num("for", 4*second))
	g.add(r, at, "publish", num("client", g.addClient(r, 0, "producer", num("topic", 0))), num("n", 300), num("size", 1000), num("gap", 10*clock.Millisecond))
	if r.Bool(400) { // the node that repairs, or the one that it asks
		g.add(r, at+between(r, 100, 3000), []string{"kill", "power_loss", "cut_all", "pause"}[r.Intn(4)], num("node", r.Intn(3)))
	}
	return 6 * clock.Second
}

// upgradeWithoutThird upgrades two nodes while the third is down. They elect a
// leader that has never heard which format versions that one knows.
func (g *generator) upgradeWithoutThird(r *prng.Rand, at clock.Duration) clock.Duration {
	away := between(r, 9000, 14_000)
	g.add(r, at, "kill", hits("n3"), num("down", away))
	g.add(r, at+between(r, 0, 2000), "upgrade", hits("n1"))
	g.add(r, at+between(r, 0, 2000), "upgrade", hits("n2"))
	g.add(r, at+away+between(r, 2000, 8000), "upgrade", hits("n3"))
	return away + clock.Second
}
