package cli

import (
	"context"
	"fmt"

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
	if c.json {
		return c.printJSON(struct {
			api.Topic
			Groups []api.Group `json:"groups"`
		}{topic, groups})
	}
	t, bytes := c.table(), uint64(0)
	for _, p := range topic.Items {
		bytes += p.Bytes
	}
	t.row("topic", topic.Name, fmt.Sprintf("state=%s partitions=%d bytes=%d", topic.State, topic.Partitions, bytes))
	for _, s := range topic.Settings {
		t.row("setting", s.Name, fmt.Sprintf("value=%d source=%s", s.Value, s.Source))
	}
	for _, p := range topic.Items {
		t.row("partition", p.Partition, fmt.Sprintf("first_sequence=%d last_sequence=%d bytes=%d", p.FirstSeq, p.LastSeq, p.Bytes))
	}
	for _, g := range groups {
		t.row("group", g.Group, fmt.Sprintf("state=%s members=%d lag=%d", g.State, g.Members, g.Lag))
	}
	return t.print()
}
