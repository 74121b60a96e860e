package cli

import (
	"cmp"
	"context"

	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/wire/api"
)

type groupsListOptions struct{ topic string }

func groupsListFlags(f *pflag.FlagSet, c *call) {
	o := &groupsListOptions{}
	c.values = o
	f.StringVar(&o.topic, "topic", "", "only the groups that read this topic")
}

func groupsList(ctx context.Context, c *call, a *admin.Client) error {
	list, err := a.Groups(ctx, c.values.(*groupsListOptions).topic)
	if err != nil {
		return err
	}
	t := c.table()
	for _, g := range list {
		t.row(groupCell(g.Group), g.Topic, g.Lag, g.State, cmp.Or(g.Kind, api.KindPartitioned),
			g.Ready, g.InFlight, g.Delayed, g.GivenUp+g.Dead, g.Blocked, g.Retrying)
	}
	return t.print()
}

func groupsDescribeFlags(f *pflag.FlagSet, c *call) {
	c.values = f.Bool("settings", false, "show the group's settings instead")
	queueFlag(f, c)
}

// groupsDescribe prints one line per partition. member is 0 for a partition
// without an owner. Then it prints one for each member without a partition.
// That has partition -1, so that each column keeps its type in JSON.
func groupsDescribe(ctx context.Context, c *call, a *admin.Client) error {
	g, err := a.Group(ctx, c.group())
	if err != nil {
		return err
	}
	if *c.values.(*bool) {
		return c.settingsTable(g.Settings).print()
	}
	t := c.table()
	for _, p := range g.Items {
		t.row(p.Member, p.AssignmentEpoch, p.OwnershipEpoch, p.Lag, p.Partition, p.OldestDeliveryMs, p.Ready, p.InFlight, p.Delayed, p.Blocked)
	}
	for _, member := range g.SpareMembers {
		t.row(member, g.AssignmentEpoch, api.Uint64(0), 0, -1, 0, 0, 0, 0, 0)
	}
	return t.print()
}

func groupsResetFlags(f *pflag.FlagSet, c *call) {
	o := &admin.ResetOptions{}
	c.values = o
	f.StringVar(&o.To, "to", "", "earliest, latest, a sequence, or a time such as 2026-01-31, 2026-01-31T12:00:00Z, -15m or -7d, "+
		"which means the first message that is not older")
	partitionsFlag(f, &o.Partitions)
	f.BoolVar(&o.DryRun, "dry-run", false, "print where the group would go, and change nothing")
	queueFlag(f, c)
}

// groupsReset prints for each partition the sequence that is delivered next.
func groupsReset(ctx context.Context, c *call, a *admin.Client) error {
	o := c.values.(*admin.ResetOptions)
	if o.To == "" {
		return usagef("--to is missing: earliest, latest, a sequence or a time")
	}
	c.resolveResetTo(ctx, a, o)
	if !o.DryRun {
		if err := c.confirm(ctx, "Move %s at %s to %s in %s?", c.groupText(), c.admin, o.To, partitionsText(o.Partitions)); err != nil {
			return err
		}
	}
	r, err := a.ResetGroup(ctx, c.group(), *o)
	if err != nil {
		return err
	}
	t := c.table()
	for _, p := range r.Items {
		t.row(p.Partition, p.Sequence, p.Skipped)
	}
	return t.print()
}

func groupsDelete(ctx context.Context, c *call, a *admin.Client) error {
	if err := c.confirm(ctx, "Delete %s at %s and its position?", c.groupText(), c.admin); err != nil {
		return err
	}
	if err := a.DeleteGroup(ctx, c.group()); err != nil {
		return err
	}
	t := c.table()
	t.row("deleted")
	return t.print()
}

func groupsPurge(ctx context.Context, c *call, a *admin.Client) error {
	if err := c.confirm(ctx, "Drop all messages that %s at %s has not settled, also those in flight and delayed?", c.groupText(), c.admin); err != nil {
		return err
	}
	p, err := a.PurgeGroup(ctx, c.group())
	if err != nil {
		return err
	}
	t := c.table()
	t.row(p.Purged)
	return t.print()
}

// topicsPurge is groups purge --queue.
func topicsPurge(ctx context.Context, c *call, a *admin.Client) error {
	c.ofQueue = true
	return groupsPurge(ctx, c, a)
}
