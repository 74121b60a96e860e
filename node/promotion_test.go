package node

import (
	"testing"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/internal/lineage"
	"github.com/mortarmq/mortarmq/internal/membership"
	"github.com/mortarmq/mortarmq/node/store"
	"github.com/mortarmq/mortarmq/sim/simdisk"
)

func promoting(config Config, kind store.Membership) Config {
	config.Peers, config.Join, config.Store.Membership = nil, nil, kind
	return config
}

func storedLineage(n *Node) lineage.Info {
	sb, _ := n.store.Superblock()
	return lineage.Of(sb.ClusterID, sb.Lineage.Origin, sb.Lineage.Draw)
}

// Goal: wherever a promotion loses power, the next one keeps the whole log, and
// the former lineage is retired exactly once.
func TestPromotionInterrupted(t *testing.T) {
	c := newEmptySite(t, 1, nil)
	c.create("a", 1)
	c.joinLate()
	standby := &c.nodes[c.late]
	former, last := storedLineage(standby.node), standby.node.replica.Last()
	config := promoting(standby.config, store.MembershipPromote)
	c.kill(c.late)
	for turns, hasEnded := 1, false; !hasEnded; turns++ {
		d := standby.disk.Clone()
		d.Reseed(uint64(turns))
		n, err := recoverAlone(config, d, c.now, turns)
		if err != nil {
			t.Fatal(err)
		}
		hasEnded = n.Following()
		d.Crash(simdisk.PowerLoss)
		config.NewClusterID[2]++
		if n, err = recoverAlone(config, d, c.now, 10_000); err != nil {
			t.Fatalf("after %d turns: %v", turns, err)
		}
		if got := storedLineage(n); got.Retired != [2]lineage.ID{former.ID} || n.replica.Last() != last {
			t.Fatalf("after %d turns: %+v follows %+v, with op %d of %d", turns, got, former, n.replica.Last(), last)
		}
	}
}

// Goal: a promoted node leads with its unchanged join or peers, and stays apart
// from its former cluster. A drill retires nothing.
func TestPromotionKeepsConfiguration(t *testing.T) {
	for _, test := range []struct {
		node int
		kind store.Membership
	}{{3, store.MembershipPromote}, {3, store.MembershipDrill}, {1, store.MembershipPromote}} {
		c := newEmptySite(t, 3, nil)
		c.create("a", 1)
		c.joinLate()
		m := &c.nodes[test.node]
		c.kill(test.node)
		c.startChanged(test.node, func(config *Config) { *config = promoting(*config, test.kind) })
		c.until("the promotion", m.node.Following)
		c.kill(test.node)
		c.start(test.node)
		c.until("its epoch", m.node.Serving)
		c.pass(5 * clock.Second)

		members, _ := m.node.replica.Membership()
		_, hasTopic := m.node.view.TopicByName([]byte("a"))
		if !hasTopic || len(members.Nodes) != 1 || members.Count(membership.Voter) != 1 || len(m.node.Linked()) > 0 {
			t.Errorf("%+v: topic %t, members %+v, links %v", test, hasTopic, members, m.node.Linked())
		}
		retires := storedLineage(m.node).Retired[0] == storedLineage(c.nodes[0].node).ID
		if retires != (test.kind == store.MembershipPromote) {
			t.Errorf("%+v: %+v", test, storedLineage(m.node))
		}
	}
}
