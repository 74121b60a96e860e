package cli

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/internal/units"
)

// resolveResetTo rewrites o.To in a form that brokers of every release accept,
// and warns if it is probably a mistake. The broker refuses a malformed value.
func (c *call) resolveResetTo(ctx context.Context, a *admin.Client, o *admin.ResetOptions) {
	o.To = strings.TrimSpace(o.To)
	if word := strings.ToLower(o.To); word == "earliest" || word == "latest" {
		o.To = word
		return
	}
	if sequence, err := strconv.ParseUint(o.To, 10, 64); err == nil {
		c.warnIfBeyondEnd(ctx, a, o, sequence)
		return
	}
	// A relative time uses the broker's clock, which has stamped the
	// messages. A time without a zone is local time.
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

// warnIfBeyondEnd warns of a sequence that no chosen partition has reached. It
// is more likely a date, or seconds since 1970.
func (c *call) warnIfBeyondEnd(ctx context.Context, a *admin.Client, o *admin.ResetOptions, sequence uint64) {
	g, err := a.Group(ctx, c.group())
	if err != nil { // the reset will report it
		return
	}
	var last, lag uint64
	for _, p := range g.Items {
		if len(o.Partitions) == 0 || slices.Contains(o.Partitions, p.Partition) {
			last = max(last, uint64(p.LastSeq))
			lag += p.Lag
		}
	}
	if sequence > last+1 {
		c.notef("warning: %d is taken for a sequence, and is beyond the end of every partition (%d): that skips the whole backlog of %s. "+
			"A time is written 2026-01-31, -15m or @SECONDS", sequence, last, plural(lag, "message"))
	}
}
