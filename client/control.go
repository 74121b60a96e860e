package client

import (
	"context"
	"net/http"
	"net/url"
	"strconv"

	"github.com/mortarmq/mortarmq/wire/api"
)

// Queue describes a queue: its counts, settings and attributes.
func (c *Client) Queue(ctx context.Context, name string) (api.Queue, error) {
	return call[api.Queue](ctx, c, adminRequest{method: http.MethodGet, path: queuePath(name)})
}

// Group describes a group: its counts, settings and partitions.
func (c *Client) Group(ctx context.Context, name string) (api.Group, error) {
	return call[api.Group](ctx, c, adminRequest{method: http.MethodGet, path: groupPath("", name)})
}

// Settings are new values of settings by their names, such as {"max_rate":
// "10/s"}. The value "default" removes a value that was set.
// docs/reference/settings.md lists the settings.
type Settings map[string]string

// SetTopic changes settings of a topic or queue: all of them, or none. They
// take effect while workers run. It needs the right operate.
func (c *Client) SetTopic(ctx context.Context, topic string, settings Settings) error {
	return c.set(ctx, topicPath(topic), settings)
}

// SetGroup is SetTopic for one group, whose values take precedence.
func (c *Client) SetGroup(ctx context.Context, name string, settings Settings) error {
	return c.set(ctx, groupPath("", name), settings)
}

func (c *Client) set(ctx context.Context, path string, settings Settings) error {
	query := url.Values{}
	for name, value := range settings {
		query.Set(name, value)
	}
	return c.callInto(ctx, adminRequest{method: http.MethodPost, path: path + "/settings", query: query, idempotent: true}, nil)
}

// Pause lets no further job of a queue start, in any of its shared groups and
// for all workers, until Resume. Running jobs finish, and publishes are stored.
// It needs the right operate.
func (c *Client) Pause(ctx context.Context, topic string) error {
	return c.callInto(ctx, pauseRequest(topicPath(topic)+"/pause"), nil)
}

// Resume undoes Pause. The result names groups that have a pause of their own.
func (c *Client) Resume(ctx context.Context, topic string) (api.Pause, error) {
	return call[api.Pause](ctx, c, pauseRequest(topicPath(topic)+"/resume"))
}

// PauseGroup is Pause for one shared group.
func (c *Client) PauseGroup(ctx context.Context, name string) error {
	return c.callInto(ctx, pauseRequest(groupPath("", name)+"/pause"), nil)
}

// ResumeGroup undoes PauseGroup. The result says whether the group stays paused
// because its topic is.
func (c *Client) ResumeGroup(ctx context.Context, name string) (api.Pause, error) {
	return call[api.Pause](ctx, c, pauseRequest(groupPath("", name)+"/resume"))
}

func pauseRequest(path string) adminRequest {
	return adminRequest{method: http.MethodPost, path: path, idempotent: true}
}

// Keys lists the keys of a queue that have the most waiting jobs. group is a
// shared group, or "" for the default group. most is up to 100, and 0 stands
// for 20. The group needs fair, order=key or a limit per key.
func (c *Client) Keys(ctx context.Context, queue, group string, most int) (api.Keys, error) {
	r := adminRequest{method: http.MethodGet, path: groupPath(queue, group) + "/keys"}
	if most != 0 {
		r.query = url.Values{"max": {strconv.Itoa(most)}}
	}
	return call[api.Keys](ctx, c, r)
}
