package cli

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/client/admin"
)

type tailOptions struct {
	from   string
	count  uint64
	follow bool
	format string
}

func tailFlags(f *pflag.FlagSet, c *call) {
	o := &tailOptions{}
	c.values = o
	f.StringVar(&o.from, "from", "latest", "where to start: earliest, latest, or a number of records before each partition's end")
	f.Uint64Var(&o.count, "count", 0, "exit after this many messages; 0 means no limit")
	f.BoolVar(&o.follow, "follow", true, "wait for new messages at the end")
	f.StringVar(&o.format, "format", "plain", "plain, tsv or json")
}

// tailPollInterval is the pause between two requests for new messages.
const tailPollInterval = 200 * time.Millisecond

// tail prints the messages of a topic, which it reads from the admin port. It
// needs no group and settles nothing.
func tail(ctx context.Context, c *call, a *admin.Client) error {
	o := c.values.(*tailOptions)
	w, err := newPrinter(c, o.format)
	if err != nil {
		return err
	}
	query := admin.TailOptions{Max: 1000}
	switch o.from {
	case "latest":
	case "earliest":
		query.Back = 1 << 62
	default:
		if query.Back, err = strconv.ParseUint(o.from, 10, 62); err != nil {
			return usagef("--from must be earliest, latest or a number of records, not %q", o.from)
		}
	}
	for left := o.count; ; {
		page, err := a.Tail(ctx, c.args[0], query)
		if err != nil {
			if ctx.Err() != nil {
				return interruptedTail(o, left)
			}
			return err
		}
		if page.Removed > 0 {
			fmt.Fprintf(c.Stderr, "mortarmq: skipped %d messages that retention has removed\n", page.Removed)
		}
		for i := range page.Items {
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
		query.From = page.Next
		if len(page.Items) > 0 {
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

// interruptedTail returns the result of an interrupted tail: an error only if a
// count was not reached.
func interruptedTail(o *tailOptions, left uint64) error {
	if o.count == 0 {
		return nil
	}
	return interruptedAfter(o.count-left, o.count)
}
