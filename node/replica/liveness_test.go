package replica

import (
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/clock"
)

// Goal: after a fault of the leader the cluster soon serves again. The bounds
// are in hundredths of a lease; the disks and the network take no time.
func TestTimeToServe(t *testing.T) {
	for _, tt := range []struct {
		name          string
		fault         func(c *cluster, leader int)
		median, worst int
	}{
		{"the leader crashes", func(c *cluster, l int) { c.crash(l, false, 0) }, 5, 10},
		{"the leader stands still", func(c *cluster, l int) { c.nodes[l].paused = true }, 120, 150},
		{"the leader is cut off, and connections break", func(c *cluster, l int) { c.cutOff(l) }, 5, 10},
		{"nobody hears the leader", func(c *cluster, l int) { c.mute(l, true) }, 120, 150},
		{"the leader hears nobody", func(c *cluster, l int) { c.mute(l, false) }, 180, 200},
		{"the leader's disk stands still", func(c *cluster, l int) {
			c.nodes[l].slow = "all"
			c.propose(l, 1)
		}, 120, 150},
		{"all restart", func(c *cluster, _ int) {
			for i := range c.nodes {
				c.crash(i, false, 0)
			}
			for i := range c.nodes {
				c.start(i)
			}
		}, 10, 20},
		{"a follower has promised a later epoch", func(c *cluster, l int) {
			f := (l + 1) % 3
			c.cutOff(f)
			c.propose(l, 1)
			c.settle(0)
			c.nodes[f].r.campaign(c.now)
			c.finish(f)
			c.settle(0)
			c.comeBack(f)
			c.settle(0)
		}, 10, 20},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var took []int
			for seed := range uint64(500) {
				took = append(took, timeToServe(t, seed, tt.fault))
			}
			slices.Sort(took)
			median, worst := took[len(took)/2], took[len(took)-1]
			t.Logf("median %d, worst %d hundredths of a lease", median, worst)
			if median > tt.median || worst > tt.worst {
				t.Errorf("want at most %d and %d", tt.median, tt.worst)
			}
		})
	}
}

// timeToServe returns how long after the fault of the leader a node serves that
// reaches a majority.
func timeToServe(t *testing.T, seed uint64, fault func(c *cluster, leader int)) int {
	c := newCluster(t, 3, seed*1000, usual)
	c.settle(lease + clock.Duration(seed)*clock.Millisecond)
	l := c.leader()
	if l == nobody || !c.propose(l, 1) {
		t.Fatalf("seed %d: nobody leads", seed)
	}
	c.settle(0)
	at := c.now
	fault(c, l)
	if !c.until(20*lease, func() bool {
		l := c.leader()
		return l != nobody && !c.nodes[l].paused && c.nodes[l].slow == "" && slices.ContainsFunc([]int{0, 1, 2}, func(i int) bool {
			return c.nodes[i].up && c.links[i][l] && c.links[l][i]
		})
	}) {
		t.Fatalf("seed %d: nobody serves", seed)
	}
	return int(c.now.Sub(at) * 100 / lease)
}

// mute loses what node i sends, or what is sent to it. Its connections last.
func (c *cluster) mute(i int, sends bool) {
	for j := range c.nodes {
		if i != j && sends {
			c.link(i, j, false)
		} else if i != j {
			c.link(j, i, false)
		}
	}
}

// Goal: a follower that has lost patience in the middle of a long entry follows
// again when further bytes of it come, and so backs no election.
func TestBytesAfterPause(t *testing.T) {
	c := newCluster(t, 3, 1, usual)
	c.settle(lease)
	l := c.leader()
	f := c.nodes[(l+1)%3].r
	c.link(l, (l+1)%3, false)
	if !c.until(2*lease, func() bool { return f.role == rolePreCandidate }) {
		t.Fatal("the follower does not ask")
	}
	f.OnBytes(c.now, (l+2)%3)
	if f.hearsLeader(c.now) {
		t.Fatal("bytes of the other follower count as the leader's")
	}
	f.OnBytes(c.now, l)
	if !f.hearsLeader(c.now) || f.NextDeadline() < c.now.Add(lease) {
		t.Error("the follower goes on asking")
	}
}

// Goal: ops that come while a batch waits for the followers share the next one.
// They do not wait long for followers that are far away.
func TestGathering(t *testing.T) {
	c := newCluster(t, 3, 1, usual)
	c.settle(lease)
	l := c.leader()
	r := c.nodes[l].r
	c.nodes[l].held = true
	c.propose(l, 1)
	c.pass(clock.Millisecond) // the time of the leader's write
	c.disk(l, 0)
	first := r.Last()
	c.propose(l, 1)
	c.propose(l, 1)
	c.settle(2 * clock.Millisecond)
	if r.Last() != first {
		t.Fatal("a batch is sealed at once, though the last one is not committed")
	}
	c.settle(2 * clock.Millisecond)
	if r.Last() != first+1 || len(r.queue) > 0 {
		t.Errorf("%d entries after the wait, and %d batches still wait", r.Last()-first, len(r.queue))
	}
}
