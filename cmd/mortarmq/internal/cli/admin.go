package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/wire"
)

// startingTimeout limits the wait for a broker that is starting or electing.
var startingTimeout = 5 * time.Second

// adminClient returns a client for the ports of --admin.
func (c *call) adminClient(ctx context.Context) (*admin.Client, error) {
	addrs, err := splitAddrs("--admin", c.admin)
	if err != nil {
		return nil, err
	}
	token, err := c.token(ctx)
	if err != nil {
		return nil, err
	}
	if !fitsHTTP(token) {
		return nil, noBrokerError{fmt.Errorf("--token-file: %s has several lines or a control character, which the admin port cannot take", c.tokenFile)}
	}
	return admin.New(admin.Options{Addrs: addrs, TokenFunc: c.credentials.token, TLSFunc: c.credentials.tlsFunc(), RetryTimeout: startingTimeout})
}

// withAdmin turns a function that uses the admin port into a command.
func withAdmin(run func(context.Context, *call, *admin.Client) error) func(context.Context, *call) error {
	return func(ctx context.Context, c *call) error {
		a, err := c.adminClient(ctx)
		if err != nil {
			return err
		}
		err = run(ctx, c, a)
		if c.credentials.tryVerbatim(err, fitsHTTP) { // the refusal had no effect
			err = run(ctx, c, a)
		}
		return c.adminError(err)
	}
}

// fitsHTTP reports whether a header can carry the token.
func fitsHTTP(token string) bool {
	return !strings.ContainsFunc(token, func(r rune) bool { return r < ' ' && r != '\t' || r == 0x7f })
}

// adminError adds a hint about flags to an error of the admin port. A request
// that the port calls malformed is wrong usage.
func (c *call) adminError(err error) error {
	var refused *client.Error
	switch {
	case errors.Is(err, admin.ErrNotAdminPort):
		return fmt.Errorf("%w; use --admin to set another address", err)
	case errors.Is(err, client.ErrNoBroker):
		return fmt.Errorf("%w: %s", err, noBrokerHint(err, "--admin"))
	case errors.Is(err, client.ErrUnauthorized):
		return c.credentials.explain(err)
	case errors.As(err, &refused) && refused.Code == wire.CodeMalformedPayload:
		return usagef("%s", refused.Message)
	}
	return err
}
