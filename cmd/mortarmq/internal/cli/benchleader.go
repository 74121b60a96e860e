package cli

import (
	"context"
	"errors"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/wire"
)

// A measurement is repeated at most benchRepeatsMax times, each after a pause
// for the election.
const (
	benchRepeatsMax  = 3
	benchRepeatPause = 500 * time.Millisecond
)

// benchTarget is where the load generator connects, and with which flags.
type benchTarget struct {
	addr  string
	flags uint16
}

// codeError is an ERR that the load generator got.
type codeError struct {
	code    wire.Code
	message string
}

func (e codeError) Error() string { return e.code.String() + ": " + e.message }

// atLeader runs a measurement. The load generator follows no leader, and a
// failover would spoil its figures. So the measurement is begun anew at the
// node that the client library finds.
func (c *call) atLeader(ctx context.Context, measure func() error) error {
	addrs, err := c.addrList()
	if err != nil {
		return err
	}
	for repeats := 0; ; repeats++ {
		c.benchAt = benchTarget{addr: addrs[0]}
		if len(addrs) > 1 || repeats > 0 {
			c.benchAt.flags = wire.FlagConnectRelay // the library may have needed one
			if c.benchAt.addr, err = c.leaderAddr(ctx, addrs); err != nil {
				return err
			}
		}
		err = measure()
		var refused codeError
		errors.As(err, &refused)
		info, _ := refused.code.Info()
		gone := errors.As(err, new(noBrokerError)) || refused.code == wire.CodeMetadataReadOnly
		if repeats == benchRepeatsMax || info.Retry != wire.RetryLeader && !(gone && len(addrs) > 1) {
			return err
		}
		c.notef("%s; measuring again at the leader", errorText(err))
		if sleepUntil(ctx, time.Now().Add(benchRepeatPause)) != nil {
			return errInterrupted
		}
	}
}

// leaderAddr returns the address at which the library reaches the leader.
func (c *call) leaderAddr(ctx context.Context, addrs []string) (string, error) {
	token, err := c.token(ctx)
	if err != nil {
		return "", err
	}
	found := make(chan string, 1)
	o := client.Options{Addrs: addrs, Token: token, TLS: c.credentials.tlsConfig(), DialTimeout: dialTimeout}
	o.OnConnection = func(addr string, err error) {
		if err == nil && len(found) == 0 {
			found <- addr
		}
	}
	cl, err := client.Dial(ctx, o)
	if err != nil {
		return "", err
	}
	defer cl.Close()
	select {
	case addr := <-found:
		return addr, nil
	case <-ctx.Done():
		return "", errInterrupted
	}
}
