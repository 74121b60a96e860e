package cli

import (
	"context"
	"time"

	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/wire"
)

// declareTimeout limits how long the client library repeats a request that the
// broker refuses for now. The error has the last refusal.
var declareTimeout = 10 * time.Second

type topicsOptions struct {
	partitions int
	set        []string
}

func topicsCreateFlags(f *pflag.FlagSet, c *call) {
	o := &topicsOptions{}
	c.values = o
	f.IntVar(&o.partitions, "partitions", 0, "number of partitions; 0 is the broker's default")
	f.StringArrayVar(&o.set, "set", nil, "a setting as `KEY=VALUE`, see topics set; may be repeated; uses the admin port")
}

func topicsCreate(ctx context.Context, c *call) error {
	o := c.values.(*topicsOptions)
	if o.partitions < 0 || o.partitions > wire.MaxPartitions {
		return usagef("--partitions must be 1 to %d", wire.MaxPartitions)
	}
	changes, err := parseChanges(o.set, false)
	if err != nil {
		return err
	}
	cl, err := c.dial(ctx)
	if err != nil {
		return err
	}
	defer cl.Close()
	ctx, cancel := context.WithTimeout(ctx, declareTimeout)
	defer cancel()
	topic, err := cl.Declare(ctx, c.args[0], o.partitions)
	if err != nil {
		return err
	}
	if err := c.setDeclared(ctx, topic.ID, changes); err != nil {
		return err
	}
	result := "existed"
	if topic.Created {
		result = "created"
	}
	t := c.table()
	t.row(result, topic.ID)
	return t.print()
}

func topicsDelete(ctx context.Context, c *call) error {
	if err := c.confirm(ctx, "Delete topic %q at %s with its messages, dead letters and groups?", c.args[0], c.addrs); err != nil {
		return err
	}
	cl, err := c.dial(ctx)
	if err != nil {
		return err
	}
	defer cl.Close()
	ctx, cancel := context.WithTimeout(ctx, declareTimeout)
	defer cancel()
	deleted, err := cl.DeleteTopic(ctx, c.args[0])
	if err != nil {
		return err
	}
	result := "not_found"
	if deleted {
		result = "deleted"
	}
	t := c.table()
	t.row(result)
	return t.print()
}

func topicsList(ctx context.Context, c *call, a *admin.Client) error {
	list, err := a.Topics(ctx)
	if err != nil {
		return err
	}
	t := c.table()
	for _, topic := range list {
		t.row(topic.Name, topic.Partitions, topic.State, topic.CreatedEpoch)
	}
	return t.print()
}
