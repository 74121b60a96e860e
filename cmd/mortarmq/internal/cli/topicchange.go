package cli

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// The keys of topics set that are not in the table of settings.
const (
	keyDeadLetterTopic = "dead_letter_topic"
	keyAttribute       = "attribute."
)

const topicKeysHelp = `
  dead_letter_topic      topic that gets the dead letters in place of NAME.dlq
  attribute.NAME         text that the topic keeps for its users; an empty VALUE removes it`

// parseTopicChange reads and checks the KEY=VALUE arguments of a topic.
func parseTopicChange(args []string) (change api.TopicChange, err error) {
	var settings []string
	for _, arg := range args {
		key, value, hasValue := strings.Cut(arg, "=")
		name, isAttribute := strings.CutPrefix(key, keyAttribute)
		switch {
		case hasValue && key == keyDeadLetterTopic:
			if value == "default" {
				value = ""
			}
			change.DeadLetterTopic = &value
		case hasValue && isAttribute:
			if change.Attributes == nil {
				change.Attributes = map[string]*string{}
			}
			change.Attributes[name] = nil
			if value != "" {
				change.Attributes[name] = &value
			}
		default:
			settings = append(settings, arg)
		}
	}
	changes, err := parseChanges(settings, false)
	change.Settings = api.SettingValues(changes)
	return change, err
}

// onlySettings reports whether a broker without queues can make the change.
func onlySettings(change *api.TopicChange) bool {
	return change.DeadLetterTopic == nil && change.Attributes == nil
}

// topicsSet prints all settings, and then the other keys that it has changed.
func topicsSet(ctx context.Context, c *call, a *admin.Client) error {
	change, err := parseTopicChange(c.args[1:])
	if err != nil {
		return err
	}
	settings, err := c.changeTopic(ctx, a, &change)
	if err != nil {
		return err
	}
	t := c.settingsTable(settings)
	row := func(key string, value *string) {
		if value == nil || *value == "" {
			t.row(key, emptyCell{}, "default")
		} else {
			t.row(key, *value, "topic")
		}
	}
	if change.DeadLetterTopic != nil {
		row(keyDeadLetterTopic, change.DeadLetterTopic)
	}
	for _, name := range slices.Sorted(maps.Keys(change.Attributes)) {
		row(keyAttribute+name, change.Attributes[name])
	}
	return t.print()
}

// changeTopic changes the topic of the first argument, and returns its
// settings.
func (c *call) changeTopic(ctx context.Context, a *admin.Client, change *api.TopicChange) ([]api.Setting, error) {
	if onlySettings(change) {
		list, err := a.SetTopic(ctx, c.args[0], admin.Changes(change.Settings))
		c.advise(change.Settings, list)
		return list, err
	}
	q, err := a.ChangeTopic(ctx, c.args[0], *change)
	if err == nil && change.DeadLetterTopic != nil {
		c.warnOfMissingTarget(ctx, a, q.DeadLetterTopic)
	}
	c.advise(change.Settings, q.Settings)
	return q.Settings, err
}

// createQueue makes a queue with all of --set in one step, through the admin
// port. A queue that exists gets the changes, as a topic does.
func (c *call) createQueue(ctx context.Context, a *admin.Client, o *topicsOptions, change *api.TopicChange) error {
	spec := api.TopicSpec{Queue: true, Order: o.order, Partitions: uint16(o.partitions), Settings: change.Settings, Attributes: map[string]string{}}
	for name, value := range change.Attributes {
		if value != nil {
			spec.Attributes[name] = *value
		}
	}
	if change.DeadLetterTopic != nil {
		spec.DeadLetterTopic = *change.DeadLetterTopic
	}

	q, err := a.CreateTopic(ctx, c.args[0], spec)
	switch {
	case err != nil:
	case q.Created:
		c.advise(change.Settings, q.Settings)
		c.warnOfMissingTarget(ctx, a, q.DeadLetterTopic)
	case spec.Partitions != 0 && spec.Partitions != q.Partitions:
		err = fmt.Errorf("the topic exists with %s, and keeps them: leave --partitions out", plural(int(q.Partitions), "partition"))
	case spec.Order != "" && spec.Order != q.Order:
		err = errors.New("the queue exists without --order key, and its order is fixed: use another name")
	default:
		_, err = c.changeTopic(ctx, a, change)
	}
	if err != nil {
		return err
	}
	return c.printDeclared(q.Created, q.TopicID)
}

// warnOfMissingTarget warns if a dead-letter topic that was just named does not
// exist.
func (c *call) warnOfMissingTarget(ctx context.Context, a *admin.Client, target string) {
	if target == "" {
		return
	}
	_, err := a.Queue(ctx, target)
	if code, _ := client.CodeOf(err); code == wire.CodeUnknownTopic {
		c.notef("warning: the dead-letter topic %q does not exist, so failed messages stay where they are: create it with topics create NAME --queue", target)
	}
}
