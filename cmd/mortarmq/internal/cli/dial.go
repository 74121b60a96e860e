package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/wire"
)

// dialTimeout limits the search for a broker.
var dialTimeout = 10 * time.Second

// dial connects to the broker. It reports on stderr when the connection is lost
// or restored.
func (c *call) dial(ctx context.Context) (*client.Client, error) {
	if _, err := c.token(ctx); err != nil {
		return nil, err
	}
	addrs, err := c.addrList()
	if err != nil {
		return nil, err
	}
	o := client.Options{
		Addrs: addrs, TokenFunc: c.credentials.token, TLSFunc: c.credentials.tlsFunc(), DialTimeout: dialTimeout,
		OnConnection: c.reportConnections(ctx),
	}
	cl, err := client.Dial(ctx, o)
	if c.credentials.tryVerbatim(err, func(token string) bool { return len(token) <= wire.MaxTokenLen }) {
		c.lost.Store(false)
		o.OnConnection = c.reportConnections(ctx)
		cl, err = client.Dial(ctx, o)
	}
	if errors.Is(err, client.ErrNoBroker) {
		return nil, noBrokerError{fmt.Errorf("%w: %s", err, noBrokerHint(err, "--addr"))}
	}
	return cl, c.credentials.explain(err)
}

// reportConnections returns a function for client.Options.OnConnection.
func (c *call) reportConnections(ctx context.Context) func(string, error) {
	// The calls come one after the other.
	var connected, toldNoLeader bool
	return func(addr string, err error) {
		switch {
		case ctx.Err() != nil: // the command is about to end and has printed its last message
		case err == nil:
			connected, toldNoLeader = true, false
			if c.lost.Swap(false) {
				c.notef("connected to %s", addr)
			}
		case !connected && strings.Contains(err.Error(), "the leader is at "): // a follower
		case knowsNoLeader(err) && !toldNoLeader:
			// Repeated failures are not printed, but this one names the cause.
			toldNoLeader = true
			c.lost.Store(true)
			c.notef("no connection to %s (%s: %s), trying again", addr, errorText(err), hintNoLeader)
		case c.lost.Swap(true):
		case connected:
			c.notef("connection to %s lost (%s), trying again", addr, errorText(err))
		case !errors.Is(err, client.ErrUnauthorized):
			c.notef("no connection to %s (%s), trying again", addr, errorText(err))
		}
	}
}

const hintNoLeader = "an election is under way, or there is no quorum of two nodes"

// knowsNoLeader reports whether a node has answered, and knew no leader.
func knowsNoLeader(err error) bool { return strings.Contains(err.Error(), "does not know who leads") }

// declareTopic creates the command's topic if it does not exist. It reports
// that, because the name may be mistyped.
func (c *call) declareTopic(ctx context.Context, cl *client.Client) error {
	topic, err := cl.Declare(ctx, c.args[0], 0)
	if err == nil && topic.Created {
		c.notef("created topic %s with %s", c.args[0], plural(topic.Partitions, "partition"))
	}
	return err
}
