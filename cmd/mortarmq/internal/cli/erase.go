package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
	"github.com/mortarmq/mortarmq/wire/endpoint"
)

// erasedColumns are the columns for an api.ErasureCounts.
const erasedColumns = "messages dead_letters results history_events workflows schedules limits"

var erasureColumns = columnList("id state begun completed topics job " + erasedColumns + " waits_for")

func erasedCells(n api.ErasureCounts) []any {
	return []any{n.Messages, n.DeadLetters, n.Results, n.HistoryEvents, n.Workflows, n.Schedules, n.Limits}
}

type eraseOptions struct {
	api.ErasureSpec
	hasKey, dryRun, wait bool
	keysFiles            []string // more than one is an error
	keysFormat           string
}

// erasurePoll is the pause before a command asks the broker again.
const erasurePoll = 250 * time.Millisecond

var errErasureUnconfirmed = usagef("an erasure cannot be undone: look at it with --dry-run, and confirm with --yes")

func erasureWaitFlag(f *pflag.FlagSet, c *call) {
	o := &eraseOptions{}
	c.values = o
	f.BoolVar(&o.wait, "wait", false, "wait until the erasure is complete, also through a failover")
}

func eraseFlags(f *pflag.FlagSet, c *call) {
	erasureWaitFlag(f, c)
	o := c.values.(*eraseOptions)
	setKey := func(encoding string) func(string) error {
		return func(key string) error {
			if o.hasKey {
				return errors.New("an erasure has one key")
			}
			// A line of an exported list would match nothing, and look erased.
			if strings.TrimSpace(strings.TrimPrefix(key, "\uFEFF")) != key {
				return errors.New("the key has white space or a byte order mark around it: remove that, or use --key-base64 if it is part of the key")
			}
			o.Key, o.KeyEncoding, o.hasKey = key, encoding, true
			return nil
		}
	}
	f.Func("key", "the `key` to erase, such as a customer's id", setKey(""))
	f.Func("key-base64", "the same for a binary `key`, in base64", setKey(api.EncodingBase64))
	f.StringArrayVar(&o.keysFiles, "keys-file", nil, "a `file` with one key on each line, or - for standard input; needs --published")
	f.StringVar(&o.keysFormat, "keys-format", "list", "`list|exact|base64`: list rejects a line that may not be a key, and exact takes it as it stands")
	f.BoolVar(&o.All, "all", false, "erase the key in all topics")
	f.StringVar(&o.Published, "published", "", "`erase|keep` what the key's handlers have published without a key; required if there is any")
	f.BoolVar(&o.AcceptLoss, "accept-loss", false, "erase an unfinished job even if a publish of another key was merged into it by its name")
	f.BoolVar(&o.dryRun, "dry-run", false, "only count what would be erased, by topic")
	f.StringVar(&o.ID, "id", "", "32 hexadecimal digits that make the command safe to repeat; random by default")
}

var eraseCommand = command{name: "erase", args: "[QUEUE JOB | --key K TOPIC...]",
	summary: "erase a job, or everything that belongs to a key, from all files",
	run:     withAdmin(erase), flags: eraseFlags, destructive: true, columns: erasureColumns,
	details: "With --dry-run: topic and the counts.\nA key needs its topics, or --all. Without a terminal, the command needs --yes.\n" +
		"--keys-file replaces --key. Each row then begins with the key's line, and its state may be rejected.\n" +
		"It does not find a mention in another key's job, or a job that was published without a key from outside the key's handlers.\n" +
		"state is removing, then removed when no route returns the content, and complete when no file of any node has it."}

func erase(ctx context.Context, c *call, a *admin.Client) error {
	o := c.values.(*eraseOptions)
	if len(o.keysFiles) > 0 {
		return eraseKeys(ctx, c, a)
	}
	spec := o.ErasureSpec
	spec.Topics, spec.ID = c.args, cmp.Or(o.ID, endpoint.NewErasureID())
	if !o.hasKey {
		if len(c.args) != 2 {
			return usagef("name a queue and a job, or pass --key or --keys-file with the topics or --all")
		}
		spec.Topics, spec.Job = c.args[:1], c.args[1]
	}
	if !o.dryRun && !c.yes && !c.asksFirst() {
		return errErasureUnconfirmed
	}
	if o.dryRun || c.asksFirst() {
		if err := c.printErasurePlan(ctx, a, spec); err != nil || o.dryRun {
			return err
		}
		if err := c.confirm(ctx, "Erase this at %s? It cannot be undone.", c.admin); err != nil {
			return err
		}
	}
	e, err := a.Erase(ctx, spec)
	if errors.Is(err, client.ErrOutcomeUnknown) {
		c.notef("the erasure may have begun: repeat the command with --id %s", spec.ID)
	}
	if err != nil {
		return err
	}
	return c.printErasure(ctx, a, e)
}

func (c *call) printErasurePlan(ctx context.Context, a *admin.Client, spec api.ErasureSpec) error {
	plan, err := a.PlanErasure(ctx, spec)
	if err != nil {
		return err
	}
	t := c.tableOf(columnList("topic " + erasedColumns))
	for _, topic := range slices.Sorted(maps.Keys(plan.Topics)) {
		t.row(append([]any{topic}, erasedCells(plan.Topics[topic])...)...)
	}
	if err := t.print(); err != nil {
		return err
	}
	if isEmpty := plan.Total == (api.ErasureCounts{}); isEmpty && plan.Previews == 0 {
		c.notef("nothing matches, but an erasure would still remove older copies from the files")
	} else if !isEmpty && len(plan.Topics) == 0 {
		c.notef("the erasure would remove something, but only in topics that you may not see")
	}
	for _, note := range planWarnings(&plan) {
		c.notef("%s", note)
	}
	if len(plan.Schedules) > 0 {
		c.notef("these schedules would be deleted: %q", plan.Schedules)
	}
	if plan.Refusal != "" {
		return errors.New(plan.Refusal)
	}
	return nil
}

// planWarnings returns what the counts of a dry run do not tell.
func planWarnings(plan *api.ErasurePlan) (notes []string) {
	if plan.Previews > 0 {
		notes = append(notes, fmt.Sprintf("the erasure would remove the previews of recently finished jobs, of which %d match", plan.Previews))
	}
	if plan.IsLowerBound {
		notes = append(notes, "the erasure would remove at least this: there are too many jobs to follow to all their children and copies")
	}
	for _, reason := range plan.WaitsFor {
		notes = append(notes, "the erasure would wait, because "+reason)
	}
	for _, parent := range plan.Parents {
		notes = append(notes, parent+" would get ChildFailed, because a child that it still needs would be erased")
	}
	return notes
}

var erasuresShowCommand = command{name: "erasures show", args: "ID", summary: "show an erasure, and what it waits for",
	run: withAdmin(erasuresShow), flags: erasureWaitFlag, columns: erasureColumns}

func erasuresShow(ctx context.Context, c *call, a *admin.Client) error {
	e, err := a.Erasure(ctx, c.args[0])
	if err != nil {
		return err
	}
	return c.printErasure(ctx, a, e)
}

// printErasure prints e. With --wait it first waits until e is complete.
func (c *call) printErasure(ctx context.Context, a *admin.Client, e api.Erasure) error {
	if c.values.(*eraseOptions).wait {
		if err := c.awaitErasure(ctx, a, &e, "erasure "+e.ID); err != nil {
			return err
		}
	}
	if c.json {
		return c.printJSON(e)
	}
	return c.printErasures([]api.Erasure{e})
}

// awaitErasure updates e until it is complete. It reports each change of what e
// waits for, under the given name.
func (c *call) awaitErasure(ctx context.Context, a *admin.Client, e *api.Erasure, name string) error {
	for told := ""; e.State != api.ErasureComplete; {
		if status := strings.Join(append([]string{e.State}, e.WaitsFor...), "; "); status != told {
			c.notef("%s: %s", name, status)
			told = status
		}
		if err := sleepUntil(ctx, time.Now().Add(erasurePoll)); err != nil {
			return err
		}
		switch next, err := a.Erasure(ctx, e.ID); {
		case err == nil:
			*e = next
		case isOutage(err):
			e.WaitsFor = []string{"the broker does not answer"}
		default:
			return err
		}
	}
	return nil
}

// isOutage reports whether a read failed only because no leader serves.
func isOutage(err error) bool {
	code, isRefused := client.CodeOf(err)
	info, _ := code.Info()
	return !isRefused || code == wire.CodeInternal || info.Retry == wire.RetryLeader || info.Retry == wire.RetryBackoff
}

var erasuresListCommand = command{name: "erasures list", summary: "list the erasures, the oldest first",
	run: withAdmin(erasuresList), columns: erasureColumns,
	details: "topics is > for all topics. --json prints a list that restore --erasures-file reads."}

func erasuresList(ctx context.Context, c *call, a *admin.Client) error {
	list, err := a.Erasures(ctx)
	if err != nil {
		return err
	}
	if c.json {
		return c.printJSON(api.ErasureList{Erasures: list})
	}
	return c.printErasures(list)
}

func (c *call) printErasures(list []api.Erasure) error {
	t := c.table()
	for _, e := range list {
		t.row(erasureCells(e)...)
	}
	return t.print()
}

// erasureCells returns the cells for erasureColumns.
func erasureCells(e api.Erasure) []any {
	timeCell := func(millis uint64) any {
		if millis == 0 {
			return emptyCell{}
		}
		return api.FormatMillis(millis)
	}
	cells := []any{textCell(e.ID), e.State, timeCell(e.BegunMs), timeCell(e.CompletedMs), cmp.Or(strings.Join(e.Topics, ","), ">"), textCell(e.Job)}
	return append(append(cells, erasedCells(e.Removed)...), textCell(strings.Join(e.WaitsFor, "; ")))
}

// describeErasure returns a line that helps an operator recognize an erasure.
func describeErasure(r api.ErasureReceipt) string {
	topics := cmp.Or(strings.Join(r.Topics, ", "), "all topics")
	return fmt.Sprintf("%s of %s (%s in %s)", r.ID, api.FormatMillis(r.BegunMs), cmp.Or(r.Job, "a key"), topics)
}
