package cli

import (
	"context"
	"time"

	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/internal/units"
	"github.com/mortarmq/mortarmq/wire/api"
	"github.com/mortarmq/mortarmq/wire/nodeid"
)

type votersSetOptions struct {
	force   bool
	timeout time.Duration
}

func votersSetFlags(f *pflag.FlagSet, c *call) {
	o := new(votersSetOptions)
	c.values = o
	f.BoolVar(&o.force, "force", false, "promote a node whose users or configuration differ from the leader's, and add one although restart_wait_ms is never")
	f.Var((*units.DurationFlag)(&o.timeout), "timeout", "give up after this long, such as 10m, and keep the steps that are done; 0 means no limit")
}

var votersSetCommand = command{name: "voters set", args: "NODES", summary: "grow, shrink or move the cluster: make these nodes the voters",
	run: withAdmin(votersSet), flags: votersSetFlags, destructive: true, columns: columnList("node_id role"),
	details: "NODES has one, three or five ids, such as 1,2,4. The other voters become standbys.\n" +
		"It permits new nodes to join, waits until they have caught up, and changes one node at a time.\n" +
		"Run it again after an interruption."}

func votersSet(ctx context.Context, c *call, a *admin.Client) error {
	o := c.values.(*votersSetOptions)
	ids, err := nodeid.Parse(c.args[0])
	if err != nil {
		return usagef("%v", err)
	}
	// Ask first, because a user who types "voters set 3" may mean three voters
	// rather than node 3.
	if len(ids) == 1 {
		if err := c.confirm(ctx, "Make node %d the only voter of the cluster at %s, so that it survives no failure?", ids[0], c.admin); err != nil {
			return err
		}
	}
	if o.timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, o.timeout)
		defer cancel()
	}
	nodes, err := a.SetVoters(ctx, ids, admin.SetVotersOptions{Force: o.force, Progress: func(text string) { c.notef("%s", text) }})
	if err != nil && ctx.Err() != nil {
		// Print the advice separately, because after a signal Env.Run replaces
		// the error's text with "interrupted".
		c.notef("the steps that are done stay in force: run the command again to go on")
	}
	if err != nil {
		return err
	}

	t := c.table()
	for _, n := range nodes.Items {
		t.row(n.NodeID, n.Role)
	}
	warnOfWeakVoters(c, nodes)
	c.notef("give your clients the addresses of all voters, which mortarmq nodes list shows")
	return t.print()
}

// warnOfWeakVoters warns if the cluster survives fewer failures than its size
// suggests. A change of voters needs only a majority, so it can succeed while
// one of the voters is down.
func warnOfWeakVoters(c *call, nodes api.Nodes) {
	voters := len(nodes.Voters())
	healthy := voters
	for _, n := range nodes.Items {
		if n.Role == "voter" && n.Problem != "" {
			c.notef("warning: %s", n.Problem)
			healthy--
		}
	}
	if healthy < voters && healthy <= voters/2+1 {
		c.notef("warning: with %d of %d voters healthy, the next failure can stop the cluster: repair the others, or choose other voters", healthy, voters)
	}
}
