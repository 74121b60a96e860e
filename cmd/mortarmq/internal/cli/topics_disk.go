package cli

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/wire/api"
)

var topicsDiskCommand = command{name: "topics disk", summary: "show disk usage by topic, largest first", run: withAdmin(topicsDisk),
	columns: columnList("name kind bytes freed_by"),
	details: "kind is messages, results, steps, streams, history, dead_letters or dead_letter_results. freed_by names the settings that limit it."}

// topicsDisk prints a line for each kind of data of each topic.
func topicsDisk(ctx context.Context, c *call, a *admin.Client) error {
	topics, err := a.Topics(ctx)
	if err != nil {
		return err
	}
	type line struct {
		topic string
		api.DiskUse
	}
	var lines []line
	for _, topic := range topics {
		for _, use := range topic.Disk {
			lines = append(lines, line{topic.Name, use})
		}
	}
	if len(lines) == 0 && len(topics) > 0 {
		c.notef("no topic takes space")
	}

	slices.SortStableFunc(lines, func(a, b line) int { return cmp.Compare(b.Bytes, a.Bytes) })
	t := c.table()
	for _, l := range lines {
		t.row(l.topic, l.Kind, l.Bytes, strings.Join(l.FreedBy, ","))
	}
	return t.print()
}
