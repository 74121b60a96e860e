package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/node/admin"
	"github.com/mortarmq/mortarmq/wire"
)

const (
	readTimeout   = 10 * time.Second
	changeTimeout = 40 * time.Second // longer than the broker takes before it gives up
)

// A starting broker refuses requests for a moment. A command repeats its
// request every startingRetryPause, for up to startingTimeout.
var startingTimeout = 5 * time.Second

const startingRetryPause = 100 * time.Millisecond

// escapeSegment returns any name as one segment of a URL's path. It also
// escapes "." and "..", which would otherwise be taken for this segment and the
// one before.
func escapeSegment(name string) string {
	if name == "." || name == ".." {
		return strings.ReplaceAll(name, ".", "%2E")
	}
	return url.PathEscape(name)
}

// get sends a GET request for path to the admin port and decodes the answer
// into body. Names in path must be escaped.
func (c *call) get(ctx context.Context, path string, query url.Values, body any) error {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	return c.request(ctx, http.MethodGet, path, query, body)
}

// change sends a request that changes something. It includes the client token.
func (c *call) change(ctx context.Context, method, path string, query url.Values, body any) error {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	return c.request(ctx, method, path, query, body)
}

// request sends a request and repeats it while the broker is starting. A broker
// that refuses for that reason has changed nothing.
func (c *call) request(ctx context.Context, method, path string, query url.Values, body any) error {
	addrs, err := splitAddrs("--admin", c.admin)
	if err != nil {
		return err
	}
	return retryWhileStarting(ctx, func() error {
		if len(addrs) == 1 {
			return c.requestOnce(ctx, addrs[0], method, path, query, body)
		}
		again, err := c.requestLeader(ctx, addrs, method, path, query, body)
		if again {
			return electionError{err}
		}
		return err
	})
}

// retryWhileStarting calls f again while it fails because the broker is
// starting.
func retryWhileStarting(ctx context.Context, f func() error) error {
	for until := time.Now().Add(startingTimeout); ; {
		err := f()
		if !errors.Is(err, errStarting) || time.Now().After(until) {
			return err
		}
		if sleepUntil(ctx, time.Now().Add(startingRetryPause)) != nil {
			return errInterrupted
		}
	}
}

// errStarting matches, with errors.Is, the refusal of a broker that is
// starting.
var errStarting = errors.New("starting")

// refusal is an error answer of the broker: the name and the text of its code.
type refusal struct{ name, message string }

func (e refusal) Error() string { return e.name + ": " + e.message }

// Is reports true for errStarting if the answer is a METADATA_READ_ONLY that
// says so. A broker that stops, or that needs an operator, answers with the
// same code. There waiting does not help.
func (e refusal) Is(target error) bool {
	return target == errStarting && e.name == wire.CodeMetadataReadOnly.String() && strings.Contains(e.message, "starting")
}

// requestOnce sends one request and decodes the answer into body. Its errors
// distinguish a refusal of the broker, wrong usage, and a server that is no
// broker.
func (c *call) requestOnce(ctx context.Context, addr, method, path string, query url.Values, body any) error {
	address := "http://" + addr + path
	if len(query) > 0 {
		address += "?" + query.Encode()
	}
	req, err := http.NewRequestWithContext(ctx, method, address, nil)
	if err != nil {
		return usagef("--admin: %v", err)
	}
	token := ""
	if method != http.MethodGet {
		if token, err = c.token(ctx); err != nil {
			return err
		}
		if token != "" {
			req.Header.Set("Authorization", "Bearer "+token)
		}
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		var ue *url.Error
		if errors.As(err, &ue) {
			err = ue.Err
		}
		if strings.Contains(err.Error(), "malformed HTTP") {
			return noBrokerError{fmt.Errorf("the server at %s does not speak HTTP, so it is not an admin port (a client port?); use --admin to set another address", addr)}
		}
		return noBrokerError{fmt.Errorf("no broker answers on the admin port %s: %w: is mortarmqd running? Use --admin to set another address", addr, err)}
	}
	defer resp.Body.Close()
	data, err := io.ReadAll(io.LimitReader(resp.Body, 64<<20))
	if err != nil {
		return noBrokerError{fmt.Errorf("the connection to the admin port %s was lost: %w", addr, err)}
	}
	if resp.StatusCode == http.StatusOK {
		if err := json.Unmarshal(data, body); err != nil {
			return noBrokerError{fmt.Errorf("the server at %s is not a broker's admin port, or its version differs from this program's (%w); use --admin to set another address", addr, err)}
		}
		return nil
	}
	var e admin.Error
	switch {
	case json.Unmarshal(data, &e) != nil || e.Name == "":
		return noBrokerError{fmt.Errorf("the server at %s is not a broker's admin port (%s); use --admin to set another address", addr, resp.Status)}
	case resp.StatusCode == http.StatusUnauthorized && token == "":
		return errNoToken
	case resp.StatusCode == http.StatusBadRequest:
		return usagef("%s", e.Message)
	}
	return refusal{e.Name, e.Message}
}
