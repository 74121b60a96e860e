package cluster

import (
	"github.com/mortarmq/mortarmq/node/internal/host"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/replica"
)

// caughtUp is whether a node of a cluster has reached its leader once since the
// process began. Until then a rolling update must not take the next node down.
//
// Under load a follower is always a little behind, and a goal that is taken at
// the start may be far behind when it is reached. So the goal is the commit of
// the first Append that leaves nothing committed to be sent.
type caughtUp struct {
	done    bool
	hasGoal bool
	goal    op.Number
}

// onMessage is called after the replica has received m.
func (c *caughtUp) onMessage(r *replica.Replica, m *replica.Message) {
	fromLeader := m.Kind == replica.KindAppend && m.Epoch == r.Epoch()
	if !c.hasGoal && fromLeader && r.Last() >= m.Commit.Number {
		c.hasGoal = true
		c.goal = m.Commit.Number
	}
}

// update is called in each turn.
func (c *caughtUp) update(n host.Node) {
	reached := c.hasGoal && n.Applied() >= c.goal
	if reached || n.Phase() == host.Serving {
		c.done = true
	}
}
