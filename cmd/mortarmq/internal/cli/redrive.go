package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/wire/api"
)

// selectOptions are the flags of dlq redrive and dlq purge.
type selectOptions struct {
	admin.Selection
	sequences       string // as they were given
	to              string
	onlyFailedGroup bool
}

// selectFlags refuses empty values and 0, which would select everything. A
// script with an unset variable gives such values.
func selectFlags(f *pflag.FlagSet, c *call) {
	o := &selectOptions{}
	c.values = o
	f.Func("group", "only those that this `group` gave up", setName(&o.Group))
	f.BoolVar(&c.ofQueue, "queue", false, "only those that the default group gave up")
	partitionsFlag(f, &o.Partitions)
	f.Func("sequence", "with --partition: only this `sequence` of dlq list, or FIRST-LAST", func(text string) error {
		first, last, isRange := strings.Cut(text, "-")
		if !isRange {
			last = first
		}
		if o.sequences != "" && o.sequences != text {
			return errors.New("it may be given once")
		}
		o.sequences = text
		return cmp.Or(setPositive(&o.First)(first), setPositive(&o.Last)(last))
	})
	f.Func("limit", "at most this `number`, in the order of dlq list", setPositive(&o.Limit))
	namedFlag(f, c)
}

func dlqRedriveFlags(f *pflag.FlagSet, c *call) {
	selectFlags(f, c)
	f.Func("to", "publish them to this `topic`, which must exist", setName(&c.values.(*selectOptions).to))
	f.BoolVar(&c.values.(*selectOptions).onlyFailedGroup, "only-failed-group", false,
		"deliver each only to the group that gave it up; the other groups skip it")
}

func setName(name *string) func(string) error {
	return func(text string) error {
		if *name = text; text == "" {
			return errors.New("it is empty")
		}
		return nil
	}
}

func setPositive(n *uint64) func(string) error {
	return func(text string) (err error) {
		if *n, err = strconv.ParseUint(text, 10, 64); err != nil || *n == 0 {
			return errors.New("it is not a positive number")
		}
		return nil
	}
}

func partitionsFlag(f *pflag.FlagSet, list *[]uint16) {
	f.Func("partition", "only in this `partition`; separate several with commas", func(text string) error {
		for part := range strings.SplitSeq(text, ",") {
			p, err := strconv.ParseUint(part, 10, 16)
			if err != nil {
				return errors.New("a partition is a number from 0")
			}
			*list = append(*list, uint16(p))
		}
		return nil
	})
}

func partitionsText(list []uint16) string {
	if len(list) == 0 {
		return "all partitions"
	}
	return "partition " + strings.ReplaceAll(strings.Trim(fmt.Sprint(list), "[]"), " ", ", ")
}

// narrowed reports whether a group, partition or sequence is selected.
func (o *selectOptions) narrowed() bool {
	return o.Group != "" || len(o.Partitions) > 0 || o.sequences != ""
}

// selection returns the selection of the flags.
func (c *call) selection(o *selectOptions) (s admin.Selection, err error) {
	s = o.Selection
	s.Group, err = c.groupOfTopic(o.Group)
	return s, err
}

// describe names the selected dead letters, for the confirmation prompt.
func (o *selectOptions) describe(ofQueue bool) string {
	text := "all live dead letters"
	if o.Limit > 0 {
		text = "up to " + plural(o.Limit, "live dead letter")
	}
	if o.Group != "" {
		text += fmt.Sprintf(" of group %q", o.Group)
	}
	if ofQueue {
		text += " of the default group"
	}
	if o.sequences != "" {
		text += " with sequence " + o.sequences
	}
	return text + " in " + partitionsText(o.Partitions)
}

func dlqRedrive(ctx context.Context, c *call, a *admin.Client) error {
	o := c.values.(*selectOptions)
	if c.namedDLQ {
		return c.redriveNamed(ctx, a, o)
	}
	selected, err := c.selection(o)
	if err != nil {
		return err
	}
	c.noteDeadLetterTopic(ctx, a)
	var r api.Redriven
	switch {
	case o.onlyFailedGroup && o.to != "":
		return usagef("--only-failed-group and --to cannot be combined: a group reads one topic")
	case o.onlyFailedGroup:
		r, err = a.RedriveToFailedGroup(ctx, c.args[0], selected)
	default:
		r, err = a.RedriveTo(ctx, c.args[0], o.to, selected)
	}
	if err != nil {
		return err
	}
	c.relayWarning(r.Warning)
	if r.Redriven > 0 && !o.onlyFailedGroup && o.to == "" {
		c.warnOfOtherGroups(ctx, a, o.Group)
	}
	t := c.table()
	t.row(r.Redriven, r.Skipped)
	return t.print()
}

// warnOfOtherGroups warns if groups get redriven messages that they may have
// handled already. failed is the selected group, or "".
func (c *call) warnOfOtherGroups(ctx context.Context, a *admin.Client, failed string) {
	topic := c.dlqTopic()
	groups, _ := a.Groups(ctx, topic) // the redrive is done, with or without a warning
	if len(groups) > 1 || len(groups) == 1 && failed != "" && groups[0].Group != failed {
		c.notef("warning: topic %q has %s, and each gets the redriven messages, also if it has handled them; "+
			"--only-failed-group has the others skip them", topic, plural(uint64(len(groups)), "group"))
	}
}

func dlqPurge(ctx context.Context, c *call, a *admin.Client) error {
	o := c.values.(*selectOptions)
	if c.namedDLQ {
		return c.purgeNamed(ctx, a, o)
	}
	selected, err := c.selection(o)
	if err != nil {
		return err
	}
	c.noteDeadLetterTopic(ctx, a)
	if err := c.confirm(ctx, "Discard %s of topic %q at %s?", o.describe(c.ofQueue), c.args[0], c.admin); err != nil {
		return err
	}
	p, err := a.Purge(ctx, c.args[0], selected)
	if err != nil {
		return err
	}
	t := c.table()
	t.row(p.Purged)
	return t.print()
}
