package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
	"github.com/mortarmq/mortarmq/wire/joboption"
)

type dlqOptions struct {
	state     string
	group     string
	partition int
	sequence  uint64
}

func (o *dlqOptions) stateFlag(f *pflag.FlagSet, fallback string) {
	f.StringVar(&o.state, "state", fallback, "live, redriven, purged or all")
	takeWords(f, "state")
}

func dlqListFlags(f *pflag.FlagSet, c *call) {
	o := &dlqOptions{partition: -1}
	c.values = o
	o.stateFlag(f, "live")
	groupFlags(f, c, &o.group)
	namedFlag(f, c)
}

func dlqShowFlags(f *pflag.FlagSet, c *call) {
	o := &dlqOptions{}
	c.values = o
	o.stateFlag(f, "all")
	groupFlags(f, c, &o.group)
	namedFlag(f, c)
	f.IntVar(&o.partition, "partition", -1, "with --sequence: only this dead letter")
	f.Uint64Var(&o.sequence, "sequence", 0, "with --partition: only this dead letter")
}

// groupFlags defines --group and --queue for a dlq command.
func groupFlags(f *pflag.FlagSet, c *call, group *string) {
	f.Func("group", "only the dead letters of this `group`", setName(group))
	f.BoolVar(&c.ofQueue, "queue", false, "only the dead letters of the default group")
}

// ofSelectedGroup returns a function that calls f only for the dead letters
// that --group or --queue selects.
func (c *call) ofSelectedGroup(o *dlqOptions, f func(*api.DeadLetter) error) (func(*api.DeadLetter) error, error) {
	if c.namedDLQ && c.ofQueue {
		return nil, usagef("--named and --queue cannot be combined: use --group")
	}
	group, err := c.groupOfTopic(o.group)
	return func(d *api.DeadLetter) error {
		// d.Group is empty for a dead letter of the queue's default group.
		if group != "" && cmp.Or(d.Group, admin.DefaultGroup(c.dlqTopic())) != group {
			return nil
		}
		return f(d)
	}, err
}

// eachDeadLetter fetches the dead letters that query selects, page by page. It
// calls f for each dead letter, and the callback page at the end of each page.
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

// deadLetterColumns are the first columns of dlq list and of dlq show. Do not
// add to them: a new column goes at the end of each command's own list.
const deadLetterColumns = "partition sequence source_partition source_sequence group attempts reason time state text"

// deadLetterCells returns the cells of a row of dlq list.
func deadLetterCells(d *api.DeadLetter) []any {
	return []any{d.Partition, d.Sequence, d.SourcePartition, d.SourceSequence, groupCell(d.Group), d.Attempts, d.Reason, d.Time, d.State, textCell(d.Text)}
}

const redriveToHelp = "redrive_to is where dlq redrive would publish it without --to, or - if it would stay.\n" +
	"With --named, source_topic is only what a header of the message claims.\n" +
	"With --json, a subscriber's dead letter also has event_id."

// topicCells returns the table cells for the columns source_topic and
// redrive_to: the topic that d came from, and the topic that a redrive would
// publish it to.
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

// deadLetterTable returns the table of dlq list or dlq show. Only the JSON
// output has the column event_id, because the text rows are already wide, and
// the dead letters of queues do not need it. The same goes for the columns
// more.
func (c *call) deadLetterTable(more ...string) *table {
	if c.json {
		return c.tableOf(slices.Concat(c.columns, []string{"event_id"}, more))
	}
	return c.table()
}

// eventIDCell returns the cell event_id, if deadLetterTable has that column.
func (c *call) eventIDCell(d *api.DeadLetter) []any {
	if c.json {
		return []any{textCell(d.EventID)}
	}
	return nil
}

// letterOptions returns the JSON columns of dlq show for the options of the job
// d, and their cells. pub --ndjson reads them.
func letterOptions(d *api.DeadLetter) (columns []string, cells []any) {
	options := d.Options
	options.Attempts = d.MaxAttempts
	for _, o := range joboption.All {
		name, text := o.Name, *o.Field(&options)
		switch o {
		case joboption.Task: // the text output has it too
			continue
		case joboption.Attempts: // the column attempts counts deliveries
			name = "max_attempts"
		}
		cell := textCell(text)
		if text != "" && o.Type != joboption.Text && o.Type != joboption.Duration {
			cell = json.RawMessage(text)
		}
		columns, cells = append(columns, name), append(cells, cell)
	}
	return columns, cells
}

var dlqListCommand = command{name: "dlq list", args: "TOPIC", summary: "list dead letters with reason and origin",
	run: withAdmin(dlqList), flags: dlqListFlags, columns: columnList(deadLetterColumns + " source_topic redrive_to"),
	details: redriveToHelp}

func dlqList(ctx context.Context, c *call, a *admin.Client) error {
	o := c.values.(*dlqOptions)
	t := c.deadLetterTable()
	if err := c.checkLetterSelection(ctx, a, o.group); err != nil {
		return err
	}
	query := admin.DeadLetterOptions{Max: 1000, State: o.state, Named: c.namedDLQ}
	row, err := c.ofSelectedGroup(o, func(d *api.DeadLetter) error {
		t.row(slices.Concat(deadLetterCells(d), c.topicCells(d), c.eventIDCell(d))...)
		return nil
	})
	if err != nil {
		return err
	}
	if err := c.eachDeadLetter(ctx, a, query, row, t.stream); err != nil {
		return err
	}
	return t.print()
}

var dlqShowCommand = command{name: "dlq show", args: "TOPIC", summary: "show dead letters with key and value",
	run: withAdmin(dlqShow), flags: dlqShowFlags,
	columns: columnList(deadLetterColumns + " producer_id producer_seq key value headers source_topic redrive_to priority task"),
	details: redriveToHelp}

// dlqShow prints the columns of dlq list and then producer, key and value.
func dlqShow(ctx context.Context, c *call, a *admin.Client) error {
	o := c.values.(*dlqOptions)
	one := o.partition >= 0
	if one != (o.sequence > 0) || o.partition > math.MaxUint16 {
		return usagef("--partition and --sequence must be given together")
	}
	columns, _ := letterOptions(&api.DeadLetter{})
	t := c.deadLetterTable(columns...)
	row, err := c.ofSelectedGroup(o, func(d *api.DeadLetter) error {
		if d.Content == nil {
			return fmt.Errorf("the broker returned no value for dead letter %d of partition %d", d.Sequence, d.Partition)
		}
		key, value, err := d.Bytes()
		if err != nil {
			return fmt.Errorf("dead letter %d of partition %d: %w", d.Sequence, d.Partition, err)
		}
		content := []any{d.ProducerID, d.ProducerSeq, bytesCell(key), bytesCell(value), headersCell(d.Headers)}
		job := []any{cmp.Or(d.Priority, wire.PriorityNormal.String()), textCell(d.Task)}
		cells := slices.Concat(deadLetterCells(d), content, c.topicCells(d), job, c.eventIDCell(d))
		if c.json {
			_, options := letterOptions(d)
			cells = append(cells, options...)
		}
		t.row(cells...)
		return nil
	})
	if err != nil {
		return err
	}
	if err := c.checkLetterSelection(ctx, a, o.group); err != nil {
		return err
	}
	query := admin.DeadLetterOptions{Max: 1000, State: o.state, Values: true, Named: c.namedDLQ}
	if !one {
		if err := c.eachDeadLetter(ctx, a, query, row, t.stream); err != nil {
			return err
		}
		return t.print()
	}
	// Fetch only the wanted dead letter. The cursor of its partition starts at
	// its sequence. The cursors of the lower partitions start beyond their
	// ends, so those partitions return nothing.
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

// selectOptions are the flags of dlq redrive and dlq purge.
type selectOptions struct {
	admin.Selection
	sequences       string // the text of --sequence, as the user gave it
	to              string
	onlyFailedGroup bool
	allGroups       bool
}

// selectFlags defines the flags that select dead letters. The flags reject an
// empty value, and 0 as a sequence or limit. Such a value would select
// everything, and a script with an unset variable passes one by mistake.
func selectFlags(f *pflag.FlagSet, c *call) {
	o := &selectOptions{}
	c.values = o
	groupFlags(f, c, &o.Group)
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
	f.Func("limit", "maximum `number` of dead letters, in the order of dlq list", setPositive(&o.Limit))
	namedFlag(f, c)
}

func dlqRedriveFlags(f *pflag.FlagSet, c *call) {
	selectFlags(f, c)
	includeCaughtFlag(f, &c.values.(*selectOptions).IncludeCaught)
	f.Func("to", "publish them to this `topic`, which must exist", setName(&c.values.(*selectOptions).to))
	f.BoolVar(&c.values.(*selectOptions).onlyFailedGroup, "only-failed-group", false,
		"deliver each message only to the group in which it failed, which is the default")
	f.BoolVar(&c.values.(*selectOptions).allGroups, "all-groups", false, "deliver each message to all groups, even to those that have handled it")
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

// selection returns the dead letters that the flags select, in the form of the
// admin API.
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

var dlqRedriveCommand = command{name: "dlq redrive", args: "TOPIC", summary: "publish each dead letter back to its topic, once",
	run: withAdmin(dlqRedrive), flags: dlqRedriveFlags, columns: columnList("redriven skipped")}

func dlqRedrive(ctx context.Context, c *call, a *admin.Client) error {
	o := c.values.(*selectOptions)
	if o.onlyFailedGroup && (o.to != "" || o.allGroups) {
		return usagef("--only-failed-group cannot be combined with --to or --all-groups")
	}
	if c.namedDLQ {
		return c.redriveNamed(ctx, a, o)
	}
	selected, err := c.selection(o)
	if err != nil {
		return err
	}
	if err := c.checkLetterSelection(ctx, a, o.Group); err != nil {
		return err
	}
	var r api.Redriven
	if o.allGroups && (o.to == "" || o.to == c.dlqTopic()) {
		r, err = a.RedriveToAllGroups(ctx, c.args[0], selected)
	} else {
		r, err = a.RedriveTo(ctx, c.args[0], o.to, selected)
	}
	if err != nil {
		return err
	}
	c.relayWarning(r.Warning)
	t := c.table()
	t.row(r.Redriven, r.Skipped)
	return t.print()
}

var dlqPurgeCommand = command{name: "dlq purge", args: "TOPIC", summary: "discard the dead letters",
	run: withAdmin(dlqPurge), flags: selectFlags, destructive: true, columns: columnList("purged")}

func dlqPurge(ctx context.Context, c *call, a *admin.Client) error {
	o := c.values.(*selectOptions)
	if c.namedDLQ {
		return c.purgeNamed(ctx, a, o)
	}
	selected, err := c.selection(o)
	if err != nil {
		return err
	}
	if err := c.checkLetterSelection(ctx, a, o.Group); err != nil {
		return err
	}
	if err := c.confirm(ctx, "Discard %s of topic %q at %s?", o.describe(c.ofQueue), c.args[0], c.admin); err != nil {
		return err
	}
	p, err := a.Purge(ctx, c.args[0], selected)
	if err != nil {
		return err
	}
	return c.printPurged(p.Purged, "dlq show --state all prints them until retention has removed them")
}

// printPurged prints the result of a purge. remains says where its messages can
// still be read.
func (c *call) printPurged(count uint64, remains string) error {
	if count > 0 {
		c.notef("a purge does not erase the messages: %s; to erase personal data, follow RB-24 in the runbooks", remains)
	}
	t := c.table()
	t.row(count)
	return t.print()
}

// namedFlag defines --named for a dlq command.
func namedFlag(f *pflag.FlagSet, c *call) {
	f.BoolVar(&c.namedDLQ, "named", false, "TOPIC is the dead_letter_topic of other topics: use its own messages, not those of TOPIC.dlq")
}

// dlqTopic returns the topic of a dlq command, without a suffix .dlq.
func (c *call) dlqTopic() string { return strings.TrimSuffix(c.args[0], ".dlq") }

// checkLetterSelection rejects a group that never was, and a change that lacks
// --named and so could only find nothing. Without that flag, a dlq command
// works on TOPIC.dlq. A list only gets a note, because scripts list the letters
// of every topic. Errors of the lookups are left to the command's own request.
func (c *call) checkLetterSelection(ctx context.Context, a *admin.Client, group string) error {
	if c.namedDLQ {
		return nil
	}
	q, _ := a.Queue(ctx, c.dlqTopic())
	hasLetters := func(topic string) bool {
		page, err := a.DeadLetters(ctx, topic, admin.DeadLetterOptions{Max: 1, Named: true})
		return err == nil && len(page.Items) > 0
	}
	elsewhere := ""
	switch {
	case c.args[0] != q.Name: // TOPIC.dlq says which letters are meant
	case q.DeadLetterTopic != "" && hasLetters(q.DeadLetterTopic):
		elsewhere = fmt.Sprintf("the dead letters of %q go to the topic %q: use that name and --named for them", q.Name, q.DeadLetterTopic)
	case q.DeadLetters == 0 && isDeadLetterTopic(ctx, a, q.Name) && hasLetters(q.Name):
		elsewhere = fmt.Sprintf("%q is the dead_letter_topic of other topics: add --named for their dead letters", q.Name)
	}
	if _, isChange := c.values.(*selectOptions); elsewhere != "" && isChange && q.DeadLetters == 0 {
		return usagef("%s, or name %s.dlq", elsewhere, q.Name)
	} else if elsewhere != "" {
		c.notef("%s", elsewhere)
	}
	return c.checkLetterGroup(ctx, a, group)
}

// errFound ends a walk through dead letters.
var errFound = errors.New("found")

// checkLetterGroup rejects a group that neither exists nor has a dead letter.
// Dead letters outlive their group.
func (c *call) checkLetterGroup(ctx context.Context, a *admin.Client, group string) error {
	if group == "" {
		return nil
	}
	groups, err := a.Groups(ctx, c.dlqTopic())
	if err != nil || slices.ContainsFunc(groups, func(g api.Group) bool { return g.Group == group }) {
		return nil
	}
	find := func(d *api.DeadLetter) error {
		if d.Group == group {
			return errFound
		}
		return nil
	}
	if c.eachDeadLetter(ctx, a, admin.DeadLetterOptions{Max: 1000, State: "all"}, find, func() error { return nil }) != nil {
		return nil
	}
	return usagef("topic %q has no group %q: check the name with mortarmq groups list", c.dlqTopic(), group)
}

// isDeadLetterTopic reports whether a topic is known to get the dead letters of
// another one.
func isDeadLetterTopic(ctx context.Context, a *admin.Client, topic string) bool {
	sources, _ := a.Queues(ctx, admin.QueuesOptions{DeadLetterTopic: topic, Max: 1}) // an error only suppresses a warning
	return len(sources.Items) > 0 && sources.Items[0].DeadLetterTopic == topic
}

// warnOfKeptLetters warns if a change has given dlq_retention_ms to the named
// dead-letter topic of others. The setting is valid there, but applies only to
// that topic's own dead letters.
func (c *call) warnOfKeptLetters(ctx context.Context, a *admin.Client, change *api.TopicChange) {
	value := change.Settings[op.SettingDeadLetterRetention.String()]
	if value != "" && value != "0" && value != "default" && isDeadLetterTopic(ctx, a, c.args[0]) {
		c.notef("warning: dlq_retention_ms removes nothing from the dead_letter_topic %q: set retention_ms and retention_force=true on that topic", c.args[0])
	}
}

// redriveNamed implements dlq redrive --named, which redrives the messages of a
// custom dead-letter topic.
func (c *call) redriveNamed(ctx context.Context, a *admin.Client, o *selectOptions) error {
	if o.narrowed() || c.ofQueue {
		return usagef("--named can be combined only with --to, --all-groups, --include-caught and --limit")
	}
	m, err := a.RedriveQueue(ctx, c.args[0], admin.MoveOptions{To: o.to, AllGroups: o.allGroups, Limit: o.Limit, IncludeCaught: o.IncludeCaught})
	if err != nil {
		return err
	}
	c.relayWarning(m.Warning)
	if m.Skipped > 0 && m.Warning == "" {
		c.notef("warning: %s stayed: in flight, or not from a topic that has this one as its dead_letter_topic and that you may publish to; "+
			"see redrive_to in dlq list --named, or name a topic with --to", plural(m.Skipped, "message"))
	}
	t := c.table()
	t.row(m.Moved, m.Skipped)
	return t.print()
}

// purgeNamed implements dlq purge --named, which discards all messages of a
// custom dead-letter topic.
func (c *call) purgeNamed(ctx context.Context, a *admin.Client, o *selectOptions) error {
	if o.narrowed() || c.ofQueue || o.Limit > 0 {
		return usagef("--named purges all messages, and cannot be combined with a selection")
	}
	c.ofQueue = true
	defer func() { c.ofQueue = false }() // withAdmin may try again
	return groupsPurge(ctx, c, a)
}
