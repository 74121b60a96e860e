package cli

import (
	"context"

	"github.com/mortarmq/mortarmq/client/admin"
)

func brokerStatus(ctx context.Context, c *call, a *admin.Client) error {
	b, err := a.Broker(ctx)
	if err != nil {
		return err
	}
	t := c.table()
	if b.Version == "" { // the other values are withheld too, and not 0
		t.row(b.NodeID, emptyCell{}, emptyCell{}, emptyCell{})
		c.notef(`the broker shows its state only to a monitor and to an operator of ">"`)
	} else {
		t.row(b.NodeID, b.UptimeS, b.Connections, b.Version)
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
	for _, d := range b.Damaged {
		c.sayf("partition %d of %s: %s", d.Partition, d.Topic, d)
	}
	return nil
}

func leaderGet(ctx context.Context, c *call, a *admin.Client) error {
	l, err := a.Leader(ctx)
	if err != nil {
		return err
	}
	t := c.table()
	t.row(l.LeaderID, l.LeaderEpoch, l.QuorumState)
	return t.print()
}
