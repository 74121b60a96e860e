package admin

import (
	"context"
	"net/http"
	"net/url"

	"github.com/mortarmq/mortarmq/wire/api"
)

// Changes are new values of settings, by their names, such as
// {"delivery_lease_ms": "5s"}. The value "default" removes a value that was
// set. docs/reference/settings.md lists the settings.
type Changes map[string]string

// SetTopic makes all of the changes to a topic, or none. It returns the topic's
// settings.
func (c *Client) SetTopic(ctx context.Context, name string, changes Changes) ([]api.Setting, error) {
	return c.set(ctx, topicPath(name), changes)
}

// SetGroup is SetTopic for a group, which may have members.
func (c *Client) SetGroup(ctx context.Context, name string, changes Changes) ([]api.Setting, error) {
	return c.set(ctx, groupPath(name), changes)
}

func (c *Client) set(ctx context.Context, path string, changes Changes) ([]api.Setting, error) {
	query := url.Values{}
	for name, value := range changes {
		query.Set(name, value)
	}
	list, err := change[api.List[api.Setting]](ctx, c, http.MethodPost, path+"/settings", query)
	return list.Items, err
}
