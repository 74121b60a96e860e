package cli

import (
	"cmp"
	"context"
	"strconv"
	"strings"

	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/wire/api"
)

var nodesListCommand = command{name: "nodes list", summary: "list the nodes of the cluster, with their roles and lags", run: withAdmin(nodesList),
	columns: columnList("node_id role state lag_entries lag_ms addr client_addr problem config"),
	details: "role is voter, standby or invited. state is leader, connected, learner or disconnected.\n" +
		"A standby has everything that was acknowledged more than lag_ms ago.\n" +
		"config is same, or lists the keys in which the node's users and settings differ from the leader's.\n" +
		"A node that reaches no leader shows its own view, and only its own lag."}

func nodesList(ctx context.Context, c *call, a *admin.Client) error {
	nodes, err := a.Nodes(ctx)
	if err != nil {
		return err
	}
	t := c.table()
	for _, n := range nodes.Items {
		t.row(n.NodeID, n.Role, n.State, cellOf(n.LagEntries), cellOf(n.LagMs), textCell(n.Addr), textCell(n.ClientAddr), textCell(n.Problem),
			textCell(configSummary(n)))
	}
	if err := t.print(); err != nil {
		return err
	}
	warnOfDifferences(c, nodes)
	if nodes.NodeID != nodes.LeaderID {
		c.sayf("node %d reaches no leader, so this is its own view", nodes.NodeID)
	}
	if nodes.LeaderID == 0 && nodes.Revision == 0 {
		c.notef("warning: node %d lists only its configured peers; if it is still starting, members may be missing", nodes.NodeID)
	}
	return nil
}

// configSummary lists the configuration keys in which node n differs from the
// leader. It returns "same" if there are none, and "" if the node was not
// compared.
func configSummary(n api.Node) string {
	if n.ConfigDifferences == nil {
		return ""
	}
	var keys []string
	for _, d := range *n.ConfigDifferences {
		keys = append(keys, d.Key)
	}
	return cmp.Or(strings.Join(keys, ","), "same")
}

func warnOfDifferences(c *call, nodes api.Nodes) {
	for _, n := range nodes.Items {
		if n.ConfigDifferences == nil {
			continue
		}
		for _, d := range *n.ConfigDifferences {
			c.notef("warning: node %d: %s", n.NodeID, d.Text)
		}
	}
}

func nodesAddFlags(f *pflag.FlagSet, c *call) {
	c.values = f.Bool("force", false, "add it even if restart_wait_ms is never; while it is down, no restarted node can rejoin")
}

var nodesAddCommand = command{name: "nodes add", args: "NODE", summary: "permit a node to join as a standby",
	run: withAdmin(nodesAdd), flags: nodesAddFlags, columns: columnList("node_id role"),
	details: "NODE is its node_id. Its role is invited until the leader has reached it."}

func nodesAdd(ctx context.Context, c *call, a *admin.Client) error {
	id, err := parseNodeID(c.args[0])
	if err != nil {
		return err
	}
	nodes, err := a.AddNode(ctx, id, admin.AddNodeOptions{Force: *c.values.(*bool)})
	if err != nil {
		return err
	}
	role := roleOf(nodes, id)
	if role == "invited" {
		c.notef("start the node with an empty directory, --node-id %d and --join; mortarmq nodes list shows its progress", id)
	}
	t := c.table()
	t.row(id, role)
	return t.print()
}

var nodesRemoveCommand = command{name: "nodes remove", args: "NODE", summary: "remove a standby, or withdraw its permission to join",
	run: withAdmin(nodesRemove), destructive: true, columns: columnList("result"),
	details: "result is removed or not_found. The node keeps running, and keeps its data."}

func nodesRemove(ctx context.Context, c *call, a *admin.Client) error {
	id, err := parseNodeID(c.args[0])
	if err != nil {
		return err
	}
	if err := c.confirm(ctx, "Remove node %d from the cluster at %s?", id, c.admin); err != nil {
		return err
	}
	before, err := a.Nodes(ctx)
	if err != nil {
		return err
	}
	// The node list fetched above may come from a follower and be outdated, so
	// request the removal even if the node is not listed.
	after, err := a.RemoveNode(ctx, id, admin.RemoveNodeOptions{})
	if err != nil {
		return err
	}
	t := c.table()
	if roleOf(before, id) == "" && after.Revision == before.Revision {
		t.row("not_found")
		return t.print()
	}
	c.sayf("any data on node %d remains, and erasure no longer reaches it: stop the node, and delete its data directory", id)
	c.sayf("remove its address from your clients and load balancers")
	t.row("removed")
	return t.print()
}

func parseNodeID(text string) (uint16, error) {
	id, err := strconv.ParseUint(text, 10, 16)
	if err != nil || id == 0 {
		return 0, usagef("NODE must be the node_id of one node, such as 4, not %q", text)
	}
	return uint16(id), nil
}

// roleOf returns the role of a node, or "" if the membership does not name it.
func roleOf(nodes api.Nodes, id uint16) string {
	for _, n := range nodes.Items {
		if n.NodeID == id {
			return n.Role
		}
	}
	return ""
}
