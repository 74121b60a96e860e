package cli

import (
	"context"
	"strings"

	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/client/admin"
)

// namedFlag defines --named for a dlq command.
func namedFlag(f *pflag.FlagSet, c *call) {
	f.BoolVar(&c.namedDLQ, "named", false, "TOPIC is the dead_letter_topic of other topics: use its own messages, not those of TOPIC.dlq")
}

// dlqTopic returns the topic of a dlq command, without a suffix .dlq.
func (c *call) dlqTopic() string { return strings.TrimSuffix(c.args[0], ".dlq") }

// noteDeadLetterTopic warns if a topic's dead letters go to a named topic,
// because the dlq command is about to use TOPIC.dlq.
func (c *call) noteDeadLetterTopic(ctx context.Context, a *admin.Client) {
	if c.namedDLQ {
		return
	}
	// The command itself reports an error, and an older broker has no queues.
	if q, _ := a.Queue(ctx, c.dlqTopic()); q.DeadLetterTopic != "" {
		c.notef("the dead letters of %q go to topic %q now: use that name and --named for them", q.Name, q.DeadLetterTopic)
	}
}

// redriveNamed is dlq redrive --named.
func (c *call) redriveNamed(ctx context.Context, a *admin.Client, o *selectOptions) error {
	if o.narrowed() || c.ofQueue || o.onlyFailedGroup {
		return usagef("--named can be combined only with --to and --limit")
	}
	m, err := a.RedriveQueue(ctx, c.args[0], admin.MoveOptions{To: o.to, Limit: o.Limit})
	if err != nil {
		return err
	}
	c.relayWarning(m.Warning)
	if m.Skipped > 0 {
		c.notef("warning: %s stayed: in flight, or not from a topic that has this one as its dead_letter_topic and that you may publish to; "+
			"see redrive_to in dlq list --named, or name a topic with --to", plural(m.Skipped, "message"))
	}
	t := c.table()
	t.row(m.Moved, m.Skipped)
	return t.print()
}

// purgeNamed is dlq purge --named.
func (c *call) purgeNamed(ctx context.Context, a *admin.Client, o *selectOptions) error {
	if o.narrowed() || c.ofQueue || o.Limit > 0 {
		return usagef("--named purges all messages, and cannot be combined with a selection")
	}
	c.ofQueue = true
	defer func() { c.ofQueue = false }() // withAdmin may try again
	return groupsPurge(ctx, c, a)
}
