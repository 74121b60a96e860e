package client

import (
	"context"
	"fmt"

	"github.com/mortarmq/mortarmq/internal/endpoint"
	"github.com/mortarmq/mortarmq/wire/api"
)

// Queue describes a queue: its counts, settings and attributes.
func (c *Client) Queue(ctx context.Context, name string) (api.Queue, error) {
	return call(ctx, c, endpoint.Queue, endpoint.At(name))
}

// Group describes a group: its counts, settings and partitions.
func (c *Client) Group(ctx context.Context, name string) (api.Group, error) {
	return call(ctx, c, endpoint.Group, endpoint.At(name))
}

// Settings are new values of settings by their names, such as {"max_rate":
// "10/s"}. The value "default" removes a value that was set.
// docs/reference/settings.md lists the settings.
type Settings map[string]string

// SetTopic changes settings of a topic or queue: all of them, or none. They
// take effect while workers run. It needs the right operate.
func (c *Client) SetTopic(ctx context.Context, topic string, settings Settings) error {
	inForce, err := call(ctx, c, endpoint.SetTopic, endpoint.At(topic).WithSettings(settings))
	for _, s := range inForce.Items {
		c.warnOnce(topic, s.Warning)
	}
	return err
}

// SetGroup is SetTopic for one group, whose values take precedence.
func (c *Client) SetGroup(ctx context.Context, name string, settings Settings) error {
	_, err := call(ctx, c, endpoint.SetGroup, endpoint.At(name).WithSettings(settings))
	return err
}

// Pause lets no further job of a queue start, in any of its shared groups and
// for all workers, until Resume. Running jobs finish, and publishes are stored.
// It needs the right operate.
func (c *Client) Pause(ctx context.Context, topic string) error {
	_, err := call(ctx, c, endpoint.Pause, endpoint.At(topic))
	return err
}

// Resume undoes Pause. The result names groups that have a pause of their own.
func (c *Client) Resume(ctx context.Context, topic string) (api.Pause, error) {
	return call(ctx, c, endpoint.Resume, endpoint.At(topic))
}

// PurgeDead discards all dead jobs of a queue, and returns their number. It
// needs the right operate. It fails for a queue with a dead-letter topic, whose
// dead jobs are ordinary jobs of that topic.
func (c *Client) PurgeDead(ctx context.Context, queue string) (uint64, error) {
	info, err := c.Queue(ctx, queue)
	if err != nil {
		return 0, err
	}
	if info.DeadLetterTopic != "" {
		return 0, fmt.Errorf("mortarmq: queue %q sends its dead jobs to %q: cancel them there", queue, info.DeadLetterTopic)
	}
	answer, err := call(ctx, c, endpoint.Purge, endpoint.At(queue))
	return answer.Purged, err
}

// PauseGroup is Pause for one shared group.
func (c *Client) PauseGroup(ctx context.Context, name string) error {
	_, err := call(ctx, c, endpoint.PauseGroup, endpoint.At(name))
	return err
}

// ResumeGroup undoes PauseGroup. The result says whether the group stays paused
// because its topic is.
func (c *Client) ResumeGroup(ctx context.Context, name string) (api.Pause, error) {
	return call(ctx, c, endpoint.ResumeGroup, endpoint.At(name))
}

// Keys lists the keys of a queue that have the most waiting jobs. group is a
// shared group, or "" for the default group. most is up to 100, and 0 stands
// for 20. The group needs fair, order=key or a limit per key.
func (c *Client) Keys(ctx context.Context, queue, group string, most int) (api.Keys, error) {
	return call(ctx, c, endpoint.Keys, endpoint.At(groupOf(queue, group)).With("max", endpoint.UnlessZero(most)))
}
