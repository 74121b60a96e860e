package client

import (
	"slices"

	"github.com/mortarmq/mortarmq/net"
)

// refreshToken asks Options.TokenFunc if a connection has opened, because the
// next turn sends its CONNECT.
func (c *Client) refreshToken(events []net.Event) {
	if c.opt.TokenFunc != nil && slices.ContainsFunc(events, func(e net.Event) bool { return e.Kind == net.EventOpened }) {
		token := c.opt.TokenFunc()
		c.hasToken = token != ""
		c.core.SetToken([]byte(token))
	}
}
