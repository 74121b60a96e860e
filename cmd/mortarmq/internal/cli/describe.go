package cli

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/wire/api"
)

// topicsDescribe prints a line for each fact about a topic. With --json it
// prints one object.
func topicsDescribe(ctx context.Context, c *call, a *admin.Client) error {
	topic, err := a.Topic(ctx, c.args[0])
	if err != nil {
		return err
	}
	groups, err := a.Groups(ctx, c.args[0])
	if err != nil {
		return err
	}
	var queue api.Queue
	if topic.Kind == api.KindQueue {
		if queue, err = a.Queue(ctx, c.args[0]); err != nil {
			return err
		}
	}
	if c.json {
		return c.printJSON(struct {
			api.Topic
			Groups     []api.Group         `json:"groups"`
			Priorities []api.PriorityCount `json:"priorities,omitempty"`
		}{topic, groups, queue.Priorities})
	}
	t, bytes := c.table(), uint64(0)
	for _, p := range topic.Items {
		bytes += p.Bytes
	}
	t.row("topic", topic.Name, fmt.Sprintf("state=%s partitions=%d bytes=%d", topic.State, topic.Partitions, bytes))
	if b := topic.Backlog; b != nil {
		details := fmt.Sprintf("order=%s %s dead_letters=%d", cmp.Or(topic.Order, "none"), backlogText(b), topic.DeadLetters)
		t.row("queue", topic.Name, details+waitText(b, queue.Held))
	}
	for _, p := range queue.Priorities {
		t.row("priority", p.Priority, priorityText(p))
	}
	if topic.DeadLetterTopic != "" {
		t.row("setting", keyDeadLetterTopic, fmt.Sprintf("value=%s source=topic", topic.DeadLetterTopic))
	}
	for _, s := range topic.Settings {
		t.row("setting", s.Name, fmt.Sprintf("value=%v source=%s", settingCell(s), s.Source))
	}
	for _, name := range slices.Sorted(maps.Keys(topic.Attributes)) {
		t.row("attribute", name, topic.Attributes[name])
	}
	for _, p := range topic.Items {
		t.row("partition", p.Partition, fmt.Sprintf("first_sequence=%d last_sequence=%d bytes=%d", p.FirstSeq, p.LastSeq, p.Bytes))
	}
	for _, p := range topic.Items {
		if h := p.HeldBy; h != nil {
			t.row("retention", p.Partition, strings.TrimSuffix(fmt.Sprintf("held_at=%d held_by=%s:%s", h.Sequence, h.Reason, h.Group), ":"))
		}
	}
	for _, g := range groups {
		details := fmt.Sprintf("state=%s members=%d lag=%d", g.State, g.Members, g.Lag)
		if g.Kind == api.KindShared || g.Kind == api.KindQueue {
			details += fmt.Sprintf(" kind=%s order=%s %s receives=%d", g.Kind, cmp.Or(g.Order, "none"), backlogText(&g.Backlog), g.Receives)
			details += waitText(&g.Backlog, g.Held)
		}
		t.row("group", groupCell(g.Group), details)
	}
	return t.print()
}

func backlogText(b *api.Backlog) string {
	return fmt.Sprintf("ready=%d in_flight=%d delayed=%d blocked=%d", b.Ready, b.InFlight, b.Delayed, b.Blocked)
}

func waitText(b *api.Backlog, held string) string {
	return fmt.Sprintf(" retrying=%d held=%s", b.Retrying, cmp.Or(held, "no"))
}

func priorityText(p api.PriorityCount) string {
	return fmt.Sprintf("waiting=%d oldest_ms=%d", p.Waiting, p.OldestMs)
}
