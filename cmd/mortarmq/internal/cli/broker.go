package cli

import (
	"context"
	"strconv"
	"strings"

	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/wire/api"
)

var brokerStatusCommand = command{name: "broker status", summary: "show the broker's state", run: withAdmin(brokerStatus), flags: brokerStatusFlags,
	columns: columnList("node_id uptime_s connections version lineage"),
	details: "With --peers: " + strings.Join(peerColumns, ", ") + "."}

func brokerStatus(ctx context.Context, c *call, a *admin.Client) error {
	b, err := a.Broker(ctx)
	if err != nil {
		return err
	}
	var lineage any = emptyCell{}
	if b.Lineage != "" {
		lineage = b.Lineage
	}
	t := c.table()
	if b.Version == "" { // the broker has withheld its state, so show empty cells instead of zeros
		t.row(b.NodeID, emptyCell{}, emptyCell{}, emptyCell{}, lineage)
		c.notef(`the broker shows its state only to a monitor and to an operator of ">"`)
	} else {
		t.row(b.NodeID, b.UptimeS, b.Connections, b.Version, lineage)
	}
	if *c.values.(*bool) {
		t = c.peerTable(b.Peers)
	}
	if err := t.print(); err != nil {
		return err
	}
	if b.Reason != "" {
		c.sayf("%s: %s", b.Level, b.Reason)
	}
	for _, retired := range b.RetiredLineages {
		c.sayf("a promotion has retired the lineage %s", retired)
	}
	for _, w := range b.Warnings {
		c.sayf("warning: %s", w)
	}
	for _, d := range b.Damaged {
		c.sayf("partition %d of %s: %s", d.Partition, d.Topic, d)
	}
	return nil
}

var leaderGetCommand = command{name: "leader get", summary: "show the leader",
	run: withAdmin(leaderGet), columns: columnList("leader_id leader_epoch quorum_state")}

func leaderGet(ctx context.Context, c *call, a *admin.Client) error {
	l, err := a.Leader(ctx)
	if err != nil {
		return err
	}
	t := c.table()
	t.row(l.LeaderID, l.LeaderEpoch, l.QuorumState)
	return t.print()
}

func leaderTransferFlags(f *pflag.FlagSet, c *call) {
	c.values = f.String("to", "", "id of the new leader; by default any follower that has caught up")
}

var leaderTransferCommand = command{name: "leader transfer", args: "[--to NODE]", summary: "transfer leadership to a follower",
	run: withAdmin(leaderTransfer), flags: leaderTransferFlags, columns: columnList("leader_id leader_epoch")}

func leaderTransfer(ctx context.Context, c *call, a *admin.Client) error {
	to := *c.values.(*string)
	node, err := strconv.ParseUint(to, 10, 16)
	if to != "" && (err != nil || node == 0) {
		return usagef("--to must be the id of a node, not %q", to)
	}
	l, err := a.TransferLeader(ctx, uint16(node))
	if err != nil {
		return err
	}
	t := c.table()
	t.row(l.LeaderID, l.LeaderEpoch)
	return t.print()
}

// peerColumns are the columns of broker status --peers.
var peerColumns = []string{"node_id", "role", "connected", "leader_epoch", "flushed_op", "lag", "last_heard_ms", "client_addr"}

func brokerStatusFlags(f *pflag.FlagSet, c *call) {
	c.values = f.Bool("peers", false, "print a line for each voter and for this node instead")
}

func (c *call) peerTable(peers []api.Peer) *table {
	t := c.tableOf(peerColumns)
	for _, p := range peers {
		t.row(p.NodeID, p.Role, p.Connected, cellOf(p.LeaderEpoch), cellOf(p.FlushedOp), cellOf(p.Lag), cellOf(p.LastHeardMs), p.ClientAddr)
	}
	return t
}

// cellOf returns *v as a table cell, or an empty cell if v is nil.
func cellOf[T any](v *T) any {
	if v == nil {
		return emptyCell{}
	}
	return *v
}

var signingKeyRotateCommand = command{name: "signing-key rotate", summary: "revoke all signed URLs of streams",
	run: withAdmin(signingKeyRotate), destructive: true, columns: columnList("number"),
	details: "It generates a new signing key, and disconnects the readers of the old URLs. number counts the keys so far."}

func signingKeyRotate(ctx context.Context, c *call, a *admin.Client) error {
	if err := c.confirm(ctx, "End all signed addresses of the broker at %s?", c.admin); err != nil {
		return err
	}
	key, err := a.RotateSigningKey(ctx)
	if err != nil {
		return err
	}
	t := c.table()
	t.row(key.Number)
	return t.print()
}
