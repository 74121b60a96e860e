package cli

import (
	"context"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/internal/units"
	"github.com/mortarmq/mortarmq/wire/api"
)

type tailOptions struct {
	from   string
	count  uint64
	follow bool
	format string
	filter admin.SearchOptions
}

func tailFlags(f *pflag.FlagSet, c *call) {
	o := &tailOptions{}
	c.values = o
	f.StringVar(&o.from, "from", "latest", "where to start: earliest, latest, a time such as -15m, or a number of records before each partition's end")
	f.StringVar(&o.filter.Key, "key", "", "only messages with this key")
	f.StringArrayVar(&o.filter.Headers, "header", nil, "only messages with this header, as NAME or NAME=VALUE; may be repeated")
	f.StringVar(&o.filter.Text, "text", "", "only messages with this text in key, headers or value, also if JSON has escaped it; case-insensitive")
	f.Uint64Var(&o.count, "count", 0, "exit after this many messages; 0 means no limit")
	f.BoolVar(&o.follow, "follow", true, "wait for new messages at the end")
	f.StringVar(&o.format, "format", "plain", "plain, tsv or json")
	takeWords(f, "from", "format")
}

// tailPollInterval is the pause between two requests for new messages.
const tailPollInterval = 200 * time.Millisecond

var tailCommand = command{name: "tail", args: "TOPIC", summary: "print a topic's messages without a consumer group",
	run: withAdmin(tail), flags: tailFlags, columns: append(slices.Clone(messageColumns), "job"), columnsFlag: "--format tsv",
	details: "attempt is always 0, and absent from JSON, because tail is not a delivery.\n" +
		"job is the id for jobs show and erase. Only queues and topics with subscribers have jobs."}

// tail prints the messages of a topic, which it reads from the admin port. It
// needs no group and settles nothing.
func tail(ctx context.Context, c *call, a *admin.Client) error {
	o := c.values.(*tailOptions)
	w, err := newPrinter(c, o.format)
	if err != nil {
		return err
	}
	query, err := o.query()
	if err != nil {
		return err
	}
	for left := o.count; ; {
		page, more, err := tailPage(ctx, a, c.args[0], &query)
		if err != nil {
			if ctx.Err() != nil {
				return interruptedTail(o, left)
			}
			return err
		}
		if page.Removed > 0 {
			c.notef("skipped %d messages that retention has removed", page.Removed)
		}
		for i := range page.Items {
			if page.Items[i].OnlyForGroup != nil { // the copy of an earlier message, retried for one group
				continue
			}
			if err := w.record(&page.Items[i]); err != nil {
				return err
			}
			if left--; left == 0 {
				return w.out.Flush()
			}
		}
		if err := w.out.Flush(); err != nil {
			return err
		}
		if more {
			continue
		}
		if !o.follow {
			return nil
		}
		select {
		case <-ctx.Done():
			return interruptedTail(o, left)
		case <-time.After(tailPollInterval):
		}
	}
}

// query builds the first search request from the filter flags and --from.
func (o *tailOptions) query() (admin.SearchOptions, error) {
	q := o.filter
	q.Max = 1000
	back, err := strconv.ParseUint(o.from, 10, 62)
	switch {
	case err == nil:
	case o.from == "latest":
		back = 0
	case o.from == "earliest":
		back = 1 << 62
	default:
		back = 1 << 62
		if q.Since, err = units.Time(o.from, time.Now()); err != nil || q.Since.After(time.Now()) {
			return q, usagef("--from must be earliest, latest, a number of records or a past time such as -15m, not %q", o.from)
		}
	}
	q.Back = &back
	return q, nil
}

// tailPage reads a page of messages, and advances q past it. more reports
// whether the next page should be read immediately.
func tailPage(ctx context.Context, a *admin.Client, topic string, q *admin.SearchOptions) (page api.Tail, more bool, err error) {
	// A search costs the broker more than a plain read, so use it only when a
	// filter or a start time needs it.
	if q.Key == "" && q.Text == "" && len(q.Headers) == 0 && q.Since.IsZero() {
		o := admin.TailOptions{From: q.From, Max: q.Max}
		if q.Back != nil {
			o.Back = *q.Back
		}
		page, err = a.Tail(ctx, topic, o)
		more = len(page.Items) > 0
	} else {
		var found api.Search
		found, err = a.Search(ctx, topic, *q)
		page = api.Tail{Next: found.Next, Removed: found.Removed}
		for _, m := range found.Items {
			page.Items = append(page.Items, m.Record)
		}
		more = !found.Done
	}
	q.From = page.Next
	q.Back = nil
	q.Since = time.Time{}
	return page, more, err
}

// interruptedTail returns the result of an interrupted tail: nil without
// --count, and otherwise an error that says how many messages were printed.
// left is the number of messages still missing.
func interruptedTail(o *tailOptions, left uint64) error {
	if o.count == 0 {
		return nil
	}
	return interruptedAfter(o.count-left, o.count)
}
