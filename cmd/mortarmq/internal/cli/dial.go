package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/client"
)

// dialTimeout limits the search for a broker.
var dialTimeout = 10 * time.Second

// dial connects to the broker. It reports on stderr when the connection is lost
// or restored.
func (c *call) dial(ctx context.Context) (*client.Client, error) {
	token, err := c.token(ctx)
	if err != nil {
		return nil, err
	}
	addrs, err := c.addrList()
	if err != nil {
		return nil, err
	}
	connected, lost := atomic.Bool{}, &c.lost
	cl, err := client.Dial(ctx, client.Options{Addrs: addrs, Token: token, TLS: c.tls, DialTimeout: dialTimeout, OnConnection: func(addr string, err error) {
		switch {
		case ctx.Err() != nil: // the command is about to end and has printed its last message
		case err != nil && !connected.Load() && strings.Contains(err.Error(), "the leader is at "): // a follower
		case err != nil && lost.Swap(true):
		case err != nil && connected.Load():
			fmt.Fprintf(c.Stderr, "mortarmq: connection to %s lost (%s), trying again\n", addr, errorText(err))
		case err != nil && !errors.Is(err, client.ErrUnauthorized):
			fmt.Fprintf(c.Stderr, "mortarmq: no connection to %s (%s), trying again\n", addr, errorText(err))
		case err == nil:
			connected.Store(true)
			if lost.Swap(false) {
				fmt.Fprintf(c.Stderr, "mortarmq: connected to %s\n", addr)
			}
		}
	}})
	switch {
	case errors.Is(err, client.ErrNoBroker):
		return nil, noBrokerError{fmt.Errorf("%w: %s", err, noBrokerHint(err, "--addr"))}
	case errors.Is(err, client.ErrUnauthorized) && token == "":
		return nil, errNoToken
	}
	return cl, err
}

// declareTopic creates the command's topic if it does not exist. It reports
// that, because the name may be mistyped.
func (c *call) declareTopic(ctx context.Context, cl *client.Client) error {
	topic, err := cl.Declare(ctx, c.args[0], 0)
	if err == nil && topic.Created {
		fmt.Fprintf(c.Stderr, "mortarmq: created topic %s with %s\n", c.args[0], plural(topic.Partitions, "partition"))
	}
	return err
}
