package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/internal/keyword"
	"github.com/mortarmq/mortarmq/internal/units"
	"github.com/mortarmq/mortarmq/wire/api"
)

type groupsCreateOptions struct {
	topic string
	spec  api.GroupSpec
	set   []string
}

func groupsCreateFlags(f *pflag.FlagSet, c *call) {
	o := &groupsCreateOptions{}
	c.values = o
	f.StringVar(&o.topic, "topic", "", "the topic that the group reads")
	f.StringVar(&o.spec.Order, "order", "", "`key` handles the messages of each key one at a time, in order (FIFO), and none does not (default: as in the queue)")
	f.StringVar(&o.spec.Start, "start", "earliest", "where a new group starts: earliest or latest")
	takeWords(f, "order", "start")
	f.StringArrayVar(&o.set, "set", nil, "a setting as `KEY=VALUE`, see groups set; may be repeated")
}

var groupsCreateCommand = command{name: "groups create", args: "G --topic T", summary: "create a shared group, which gets every message of a topic",
	run: withAdmin(groupsCreate), flags: groupsCreateFlags, columns: columnList("result lag"),
	details: "result is created or existed. lag is the number of stored messages that the group has yet to handle.\n" +
		"A group that exists keeps its position, and gets the settings of --set."}

func groupsCreate(ctx context.Context, c *call, a *admin.Client) error {
	o := c.values.(*groupsCreateOptions)
	if o.topic == "" {
		return usagef("--topic is missing")
	}
	changes, err := parseChanges(o.set, true)
	if err != nil {
		return err
	}
	o.spec.Settings = api.SettingValues(changes)
	g, err := a.CreateGroup(ctx, o.topic, c.args[0], o.spec)
	switch {
	case err != nil:
	case o.spec.Order == api.OrderKey && g.Order == "":
		err = errors.New("the group exists without --order key, and its order is fixed: use another name, or delete it first")
	case !g.Created && len(changes) > 0:
		g.Settings, err = a.SetGroup(ctx, c.args[0], changes)
	}
	if err != nil {
		return err
	}
	c.advise(changes, g.Settings)
	return c.printDeclared(g.Created, g.Lag)
}

type groupsListOptions struct{ topic string }

func groupsListFlags(f *pflag.FlagSet, c *call) {
	o := &groupsListOptions{}
	c.values = o
	f.StringVar(&o.topic, "topic", "", "only the groups that read this topic")
}

var groupsListCommand = command{name: "groups list", args: "[--topic T]", summary: "list consumer groups",
	run: withAdmin(groupsList), flags: groupsListFlags,
	columns: columnList("group topic lag state kind ready in_flight delayed dead blocked retrying suspended"),
	details: "kind is partitioned, shared, or queue for the default group of a queue, which is shown as -.\n" +
		"state is stable, rebalancing, empty or held for a partitioned group, and otherwise active, idle or paused.\n" +
		"dead counts all messages that the group has dead-lettered, including redriven ones."}

func groupsList(ctx context.Context, c *call, a *admin.Client) error {
	list, err := a.Groups(ctx, c.values.(*groupsListOptions).topic)
	if err != nil {
		return err
	}
	t := c.table()
	for _, g := range list {
		t.row(groupCell(g.Group), g.Topic, g.Lag, g.State, cmp.Or(g.Kind, api.KindPartitioned),
			g.Ready, g.InFlight, g.Delayed, g.GivenUp+g.Dead, g.Blocked, g.Retrying, g.Suspended)
	}
	return t.print()
}

func groupsDescribeFlags(f *pflag.FlagSet, c *call) {
	c.values = f.Bool("settings", false, "show the group's settings instead")
	queueFlag(f, c)
}

var groupsDescribeCommand = command{name: "groups describe", args: "G", summary: "show who owns each partition of a group, and its lag",
	run: withAdmin(groupsDescribe), flags: groupsDescribeFlags,
	columns: columnList("member assignment_epoch ownership_epoch lag partition oldest_delivery_ms ready in_flight delayed blocked lost"),
	details: "One line per partition. member is 0 if the partition has no owner.\nThen one line, with partition -1, for each member without a partition.\n" +
		"lost counts the messages that retention_force or a purge has dropped before the group had settled them."}

// groupsDescribe prints one line per partition. member is 0 for a partition
// without an owner. Then it prints a line for each member without a partition.
// These lines have partition -1, so that the column is always a number in JSON.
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
		t.row(p.Member, p.AssignmentEpoch, p.OwnershipEpoch, p.Lag, p.Partition, p.OldestDeliveryMs, p.Ready, p.InFlight, p.Delayed, p.Blocked, p.Lost)
	}
	for _, member := range g.SpareMembers {
		t.row(member, g.AssignmentEpoch, api.Uint64(0), 0, -1, 0, 0, 0, 0, 0, 0)
	}
	return t.print()
}

func groupsResetFlags(f *pflag.FlagSet, c *call) {
	o := &admin.ResetOptions{}
	c.values = o
	f.StringVar(&o.To, "to", "", "earliest, latest, a sequence, or a time such as 2026-01-31, 2026-01-31T12:00:00Z, -15m or -7d, "+
		"which means the first message that is not older")
	partitionsFlag(f, &o.Partitions)
	f.BoolVar(&o.DryRun, "dry-run", false, "print the group's new position, and change nothing")
	f.BoolVar(&o.DiscardWorkflows, "discard-workflows", false, "reset even if workflows lose their saved steps, and their children are cancelled")
	queueFlag(f, c)
}

var groupsResetCommand = command{name: "groups reset", args: "G --to earliest|latest|SEQ|TIME",
	summary: "set the position (offset) of a group that has no members",
	run:     withAdmin(groupsReset), flags: groupsResetFlags, destructive: true, columns: columnList("partition sequence skipped"),
	details: "sequence is the next message to be delivered. skipped counts the unsettled messages that the group will not receive.\n" +
		"A reset to a time also keeps older messages that were not due then."}

// groupsReset prints for each partition the sequence that is delivered next.
func groupsReset(ctx context.Context, c *call, a *admin.Client) error {
	o := c.values.(*admin.ResetOptions)
	if o.To == "" {
		return usagef("--to is missing: earliest, latest, a sequence or a time")
	}
	c.resolveResetTo(o)
	warned := ""
	if !o.DryRun {
		warned = c.warnBeforeReset(ctx, a, *o)
		if err := c.confirm(ctx, "Move %s at %s to %s in %s?", c.groupText(), c.admin, o.To, partitionsText(o.Partitions)); err != nil {
			return err
		}
	}
	r, err := a.ResetGroup(ctx, c.group(), *o)
	if err != nil {
		return err
	}
	if r.Warning != warned {
		c.relayWarning(r.Warning)
	}
	t := c.table()
	for _, p := range r.Items {
		t.row(p.Partition, p.Sequence, p.Skipped)
	}
	return t.print()
}

// warnBeforeReset does a dry run of the reset if the user is about to be asked
// for confirmation, and prints and returns the broker's warning. It ignores
// errors, because the real reset reports them.
func (c *call) warnBeforeReset(ctx context.Context, a *admin.Client, o admin.ResetOptions) string {
	if !c.asksFirst() {
		return ""
	}
	o.DryRun = true
	r, _ := a.ResetGroup(ctx, c.group(), o)
	c.relayWarning(r.Warning)
	return r.Warning
}

var groupsDeleteCommand = command{name: "groups delete", args: "G", summary: "delete a group that has no members",
	run: withAdmin(groupsDelete), flags: queueFlag, destructive: true, columns: columnList("result"),
	details: "The default group of a queue must have no unfinished jobs: let workers finish them, or purge the queue first.\n" +
		"Without a terminal, a subscriber that has unfinished events needs --yes."}

func groupsDelete(ctx context.Context, c *call, a *admin.Client) error {
	if err := c.confirm(ctx, "Delete %s at %s and its position?", c.groupText(), c.admin); err != nil {
		return err
	}
	if !c.yes {
		if err := refuseUnhandled(ctx, a, c.group()); err != nil {
			return err
		}
	}
	if err := a.DeleteGroup(ctx, c.group()); err != nil {
		return err
	}
	t := c.table()
	t.row("deleted")
	return t.print()
}

// refuseUnhandled returns an error if the group is a subscriber that has
// unfinished events. The broker itself protects the default group of a queue.
func refuseUnhandled(ctx context.Context, a *admin.Client, group string) error {
	g, err := a.Group(ctx, group)
	if err == nil && g.Kind == api.KindShared && g.Lag > 0 {
		return fmt.Errorf("the subscriber has unfinished events (%d), which it would never handle: let its workers finish them, or add --yes", g.Lag)
	}
	return err
}

var groupsPurgeCommand = command{name: "groups purge", args: "G", summary: "drop a group's unsettled messages; consumers may keep running",
	run: withAdmin(groupsPurge), flags: queueFlag, destructive: true, columns: columnList("purged"),
	details: "Messages in flight and delayed ones are dropped too. Other groups of the topic keep their messages."}

func groupsPurge(ctx context.Context, c *call, a *admin.Client) error {
	if err := c.confirm(ctx, "Drop all messages that %s at %s has not settled, also those in flight and delayed?", c.groupText(), c.admin); err != nil {
		return err
	}
	p, err := a.PurgeGroup(ctx, c.group())
	if err != nil {
		return err
	}
	return c.printPurged(p.Purged, "tail prints them until retention removes them")
}

// resolveResetTo gives a local time in o.To its zone. It leaves a malformed
// value for the broker to reject.
func (c *call) resolveResetTo(o *admin.ResetOptions) {
	o.To = keyword.Fold(strings.TrimSpace(o.To))
	if _, err := strconv.ParseUint(o.To, 10, 64); err == nil {
		return
	}
	// A relative time is left for the broker to resolve, because the broker's
	// clock has stamped the messages. A time without a zone is local time.
	now := time.Now()
	t, err := units.Time(o.To, now)
	if err != nil || units.IsRelative(o.To) {
		return
	}
	if _, err := time.Parse(time.RFC3339, o.To); err != nil {
		c.notef("%s is read as %s", o.To, t.Format(time.RFC3339Nano))
		o.To = t.Format(time.RFC3339Nano)
	}
}

var keyColumns = columnList("key waiting running")

const keysHelp = "It needs fair=true, --order key or a per-key limit. waiting jobs are ready, blocked or delayed.\n" +
	"The empty key stands for all jobs without one. With more than a thousand keys, the list is approximate:\n" +
	"it may omit a key that has more jobs than a listed key, but fewer than twice as many."

func topicsKeysFlags(f *pflag.FlagSet, c *call) {
	c.values = f.Int("max", 20, "list this many keys, up to 100")
}

func groupsKeysFlags(f *pflag.FlagSet, c *call) {
	topicsKeysFlags(f, c)
	queueFlag(f, c)
}

var topicsKeysCommand = command{name: "topics keys", args: "NAME", summary: "list the keys of a queue that have the most waiting jobs",
	run: withAdmin(topicsKeys), flags: topicsKeysFlags, columns: keyColumns, details: keysHelp}

// topicsKeys implements topics keys, which is the same as groups keys --queue.
func topicsKeys(ctx context.Context, c *call, a *admin.Client) error {
	c.ofQueue = true
	return groupsKeys(ctx, c, a)
}

var groupsKeysCommand = command{name: "groups keys", args: "G", summary: "list the keys of a shared group that have the most waiting jobs",
	run: withAdmin(groupsKeys), flags: groupsKeysFlags, columns: keyColumns, details: keysHelp}

func groupsKeys(ctx context.Context, c *call, a *admin.Client) error {
	most := *c.values.(*int)
	if most < 1 || most > 100 {
		return usagef("--max must be 1 to 100")
	}
	keys, err := a.Keys(ctx, c.group(), most)
	if err != nil {
		return err
	}
	if keys.Partial {
		c.notef("some jobs are not indexed yet, and so not counted")
	}
	t := c.table()
	for _, k := range keys.Items {
		key, _, err := (&api.Content{Key: k.Key, KeyEncoding: k.KeyEncoding}).Bytes()
		if err != nil {
			return err
		}
		t.row(bytesCell(key), k.Waiting, k.Running)
	}
	return t.print()
}

var workerColumns = columnList("worker probation running successes failures last_receive_ms oldest_running_ms next_job_ms version gone")

const workersHelp = "A failover resets the counts. A worker is no longer listed after two minutes of absence.\n" +
	"gone means that the worker has neither asked for a job nor held one for five seconds.\n" +
	"The worker - stands for all callers of HTTP and SQS without a name."

var groupsWorkersCommand = command{name: "groups workers", args: "G", summary: "list the workers of a shared group",
	run: withAdmin(groupsWorkers), flags: queueFlag, columns: workerColumns, details: workersHelp}

func groupsWorkers(ctx context.Context, c *call, a *admin.Client) error {
	list, err := a.Workers(ctx, c.group())
	if err != nil {
		return err
	}
	if len(list.Items) < list.Total {
		c.notef("these are %d of %d workers, those on probation first", len(list.Items), list.Total)
	}
	t := c.table()
	for _, w := range list.Items {
		t.row(groupCell(w.Name), w.Probation, w.Running, w.Successes, w.Failures, w.LastReceiveMs, w.OldestRunningMs, w.NextJobMs, textCell(w.Version), w.Gone)
	}
	return t.print()
}

var topicsWorkersCommand = command{name: "topics workers", args: "NAME", summary: "list the workers of a queue", run: withAdmin(topicsWorkers),
	columns: workerColumns, details: workersHelp}

// topicsWorkers implements topics workers, which is the same as groups workers
// --queue.
func topicsWorkers(ctx context.Context, c *call, a *admin.Client) error {
	c.ofQueue = true
	return groupsWorkers(ctx, c, a)
}
