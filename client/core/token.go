package core

import "github.com/mortarmq/mortarmq/wire"

// SetToken replaces Options.Token for later connections. The Core keeps token.
// One that is too long for a CONNECT is ignored.
func (c *Core) SetToken(token []byte) {
	if len(token) <= wire.MaxTokenLen {
		c.options.Token = token
	}
}
