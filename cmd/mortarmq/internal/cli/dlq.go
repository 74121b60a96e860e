package cli

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"

	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

type dlqOptions struct {
	state     string
	partition int
	sequence  uint64
}

func (o *dlqOptions) stateFlag(f *pflag.FlagSet, fallback string) {
	f.StringVar(&o.state, "state", fallback, "live, redriven, purged or all")
}

func dlqListFlags(f *pflag.FlagSet, c *call) {
	o := &dlqOptions{partition: -1}
	c.values = o
	o.stateFlag(f, "live")
	namedFlag(f, c)
}

func dlqShowFlags(f *pflag.FlagSet, c *call) {
	o := &dlqOptions{}
	c.values = o
	o.stateFlag(f, "all")
	namedFlag(f, c)
	f.IntVar(&o.partition, "partition", -1, "with --sequence: only this dead letter")
	f.Uint64Var(&o.sequence, "sequence", 0, "with --partition: only this dead letter")
}

// eachDeadLetter calls f for every dead letter of a list, and page after each
// page of the list.
func (c *call) eachDeadLetter(ctx context.Context, a *admin.Client, query admin.DeadLetterOptions, f func(*api.DeadLetter) error, page func() error) error {
	for {
		body, err := a.DeadLetters(ctx, c.args[0], query)
		if err != nil {
			return err
		}
		for i := range body.Items {
			if err := f(&body.Items[i]); err != nil {
				return err
			}
		}
		if err := page(); err != nil || body.Done {
			return err
		}
		query.From = body.Next
	}
}

// deadLetterCells returns the cells of a row of dlq list.
func deadLetterCells(d *api.DeadLetter) []any {
	return []any{d.Partition, d.Sequence, d.SourcePartition, d.SourceSequence, groupCell(d.Group), d.Attempts, d.Reason, d.Time, d.State, textCell(d.Text)}
}

const redriveToHelp = "redrive_to is where dlq redrive would publish it without --to, or - if it would stay.\n" +
	"With --named, source_topic is only what a header of the message claims."

// topicCells returns the cells source_topic and redrive_to.
func (c *call) topicCells(d *api.DeadLetter) []any {
	source := d.SourceTopic
	if !c.namedDLQ {
		source = c.dlqTopic()
	}
	destination := source
	if d.RedriveTo != nil {
		destination = *d.RedriveTo
	}
	return []any{textCell(source), textCell(destination)}
}

func dlqList(ctx context.Context, c *call, a *admin.Client) error {
	o := c.values.(*dlqOptions)
	t := c.table()
	c.noteDeadLetterTopic(ctx, a)
	query := admin.DeadLetterOptions{Max: 1000, State: o.state, Named: c.namedDLQ}
	row := func(d *api.DeadLetter) error {
		t.row(append(deadLetterCells(d), c.topicCells(d)...)...)
		return nil
	}
	if err := c.eachDeadLetter(ctx, a, query, row, t.stream); err != nil {
		return err
	}
	return t.print()
}

// dlqShow prints the columns of dlq list and then producer, key and value.
func dlqShow(ctx context.Context, c *call, a *admin.Client) error {
	o := c.values.(*dlqOptions)
	one := o.partition >= 0
	if one != (o.sequence > 0) || o.partition > math.MaxUint16 {
		return usagef("--partition and --sequence must be given together")
	}
	t := c.table()
	row := func(d *api.DeadLetter) error {
		if d.Content == nil {
			return fmt.Errorf("the broker returned no value for dead letter %d of partition %d", d.Sequence, d.Partition)
		}
		key, value, err := d.Bytes()
		if err != nil {
			return fmt.Errorf("dead letter %d of partition %d: %w", d.Sequence, d.Partition, err)
		}
		content := []any{d.ProducerID, d.ProducerSeq, bytesCell(key), bytesCell(value), headersCell(d.Headers)}
		t.row(slices.Concat(deadLetterCells(d), content, c.topicCells(d), []any{cmp.Or(d.Priority, wire.PriorityNormal.String()), textCell(d.Task)})...)
		return nil
	}
	c.noteDeadLetterTopic(ctx, a)
	query := admin.DeadLetterOptions{Max: 1000, State: o.state, Values: true, Named: c.namedDLQ}
	if !one {
		if err := c.eachDeadLetter(ctx, a, query, row, t.stream); err != nil {
			return err
		}
		return t.print()
	}
	// The list begins at the wanted sequence. The partitions before it begin
	// beyond their end and are empty.
	from := make([]api.Uint64, o.partition+1)
	for p := range from {
		from[p] = math.MaxInt64
	}
	from[o.partition] = api.Uint64(o.sequence)
	query.From, query.Max = from, 1
	body, err := a.DeadLetters(ctx, c.args[0], query)
	if err != nil {
		return err
	}
	for i := range body.Items {
		if d := &body.Items[i]; int(d.Partition) == o.partition && d.Sequence == api.Uint64(o.sequence) {
			if err := row(d); err != nil {
				return err
			}
		}
	}
	if len(t.rows) == 0 {
		return fmt.Errorf("%s has no dead letter with partition %d, sequence %d and state %s", c.args[0], o.partition, o.sequence, o.state)
	}
	return t.print()
}
