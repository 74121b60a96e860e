package cli

import (
	"cmp"
	"context"
	"time"

	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// declareTimeout limits how long the client library repeats a request that the
// broker refuses for now. The error has the last refusal.
var declareTimeout = 10 * time.Second

type topicsOptions struct {
	partitions int
	set        []string
	queue      bool
	order      string
}

func topicsCreateFlags(f *pflag.FlagSet, c *call) {
	o := &topicsOptions{}
	c.values = o
	f.IntVar(&o.partitions, "partitions", 0, "number of partitions; 0 is the broker's default, and 1 for a queue")
	f.BoolVar(&o.queue, "queue", false, "make it a queue: each message goes to any free worker, and is removed when it is done")
	f.StringVar(&o.order, "order", "", "with --queue: `key` handles the messages of one key one after the other")
	f.StringArrayVar(&o.set, "set", nil, "a setting as `KEY=VALUE`, see topics set; may be repeated; uses the admin port")
}

func topicsCreate(ctx context.Context, c *call) error {
	o := c.values.(*topicsOptions)
	if o.partitions < 0 || o.partitions > wire.MaxPartitions {
		return usagef("--partitions must be 1 to %d", wire.MaxPartitions)
	}
	if o.order != "" && (o.order != api.OrderKey || !o.queue) {
		return usagef("--order must be key, and needs --queue")
	}
	change, err := parseTopicChange(o.set)
	if err != nil {
		return err
	}
	if o.queue && len(o.set) > 0 {
		return withAdmin(func(ctx context.Context, c *call, a *admin.Client) error { return c.createQueue(ctx, a, o, &change) })(ctx, c)
	}

	cl, err := c.dial(ctx)
	if err != nil {
		return err
	}
	defer cl.Close()
	ctx, cancel := context.WithTimeout(ctx, declareTimeout)
	defer cancel()
	var topic client.Topic
	if o.queue {
		topic, err = cl.DeclareQueue(ctx, c.args[0], client.QueueOptions{OrderByKey: o.order != "", Partitions: o.partitions})
	} else {
		topic, err = cl.Declare(ctx, c.args[0], o.partitions)
	}
	if err != nil {
		return err
	}
	if err := c.setDeclared(ctx, topic.ID, &change); err != nil {
		return err
	}
	return c.printDeclared(topic.Created, topic.ID)
}

func (c *call) printDeclared(created bool, id uint16) error {
	result := "existed"
	if created {
		result = "created"
	}
	t := c.table()
	t.row(result, id)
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
		// Only a queue has counts of its own. A log has those of its groups.
		var ready, inFlight, delayed, blocked, retrying any = emptyCell{}, emptyCell{}, emptyCell{}, emptyCell{}, emptyCell{}
		if b := topic.Backlog; b != nil {
			ready, inFlight, delayed, blocked, retrying = b.Ready, b.InFlight, b.Delayed, b.Blocked, b.Retrying
		}
		t.row(topic.Name, topic.Partitions, topic.State, topic.CreatedEpoch, cmp.Or(topic.Kind, api.KindLog),
			ready, inFlight, delayed, topic.DeadLetters, blocked, retrying)
	}
	return t.print()
}
