// Package webhook POSTs jobs to an HTTP endpoint, for `mortarmq work --url`. It
// says what became of each request, and leaves the job to its caller.
package webhook

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	stdnet "net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	standardwebhooks "github.com/standard-webhooks/standard-webhooks/libraries/go"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/wire"
)

const (
	connectTimeout = 10 * time.Second // for TCP, and again for TLS
	// idleTimeout is below that of common servers, from 2 s on. A request on a
	// connection that the server is just closing would cost its job an attempt.
	idleTimeout = time.Second
	// bodyBytesMax and bodyTimeout bound the reading of an answer's body.
	bodyBytesMax  = 4000
	bodyTimeout   = 2 * time.Second
	retryAfterMax = 24 * time.Hour // as the broker's limit
)

// Endpoint is a URL that takes jobs.
type Endpoint struct {
	// Signer signs the requests, if it is set.
	Signer *standardwebhooks.Webhook
	// Results makes the body of a 2xx the result of its job.
	Results bool

	url    *url.URL
	client http.Client
}

// New returns an Endpoint for up to parallel requests at once.
func New(address string, parallel int) (*Endpoint, error) {
	u, err := url.Parse(address)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "" || !hasValidPort(u) {
		return nil, errors.New("expected http:// or https:// and a host, as in http://127.0.0.1:8000/jobs")
	}
	return &Endpoint{url: u, client: http.Client{
		Transport: &http.Transport{
			Proxy: http.ProxyFromEnvironment, DialContext: (&stdnet.Dialer{Timeout: connectTimeout}).DialContext,
			TLSHandshakeTimeout: connectTimeout, IdleConnTimeout: idleTimeout, MaxIdleConnsPerHost: parallel,
		},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}, nil
}

func hasValidPort(u *url.URL) bool {
	_, err := strconv.ParseUint(u.Port(), 10, 16)
	return u.Port() == "" || err == nil
}

// Host names the endpoint in a message. The rest of its URL may have secrets.
func (e *Endpoint) Host() string { return e.url.Host }

// Close closes the idle connections.
func (e *Endpoint) Close() { e.client.CloseIdleConnections() }

// UnreachableError says that the endpoint has seen nothing of a job.
type UnreachableError struct{ error }

// StatusError is an answer other than 2xx.
type StatusError struct {
	Status int
	Text   string // the start of the body, or where a redirect leads

	HasRetryAfter bool
	RetryAfter    time.Duration
}

func (e *StatusError) Error() string {
	return strings.TrimSuffix(fmt.Sprintf("HTTP %d: %s", e.Status, e.Text), ": ")
}

// Post sends a job of a queue, and returns nil for a 2xx. An error other than
// the two above means that the endpoint may have the job, and has not answered.
func (e *Endpoint) Post(ctx context.Context, queue string, d *client.Delivery) error {
	var sent atomic.Bool
	ctx, cancel := context.WithCancel(httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{WroteHeaders: func() { sent.Store(true) }}))
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, e.url.String(), bytes.NewReader(d.Value))
	if err != nil {
		return UnreachableError{err}
	}
	if err := e.setHeaders(req.Header, queue, d); err != nil {
		return UnreachableError{err}
	}

	answer, err := e.client.Do(req)
	if withURL, ok := errors.AsType[*url.Error](err); ok {
		err = withURL.Err
	}
	if err != nil && !sent.Load() {
		return UnreachableError{err}
	} else if err != nil {
		return fmt.Errorf("no answer: %w", err)
	}
	defer answer.Body.Close()
	if e.Results && answer.StatusCode/100 == 2 {
		return setResult(d, answer.Body)
	}

	// The status decides, even if the body is cut off or never ends. That of a
	// 2xx is read so that the connection can be used again.
	defer time.AfterFunc(bodyTimeout, cancel).Stop()
	body, _ := io.ReadAll(io.LimitReader(answer.Body, bodyBytesMax))
	if answer.StatusCode/100 == 2 {
		return nil
	}
	if to := answer.Header.Get("Location"); answer.StatusCode/100 == 3 && to != "" {
		body = fmt.Appendf(nil, "redirects are not followed, and this one leads to %.1000s", to)
	}
	failure := &StatusError{Status: answer.StatusCode, Text: strings.TrimSpace(strings.ToValidUTF8(string(body), "?"))}
	failure.RetryAfter, failure.HasRetryAfter = retryAfter(answer.Header, time.Now())
	return failure
}

// setResult fails unless the body is whole, and fits a result.
func setResult(d *client.Delivery, body io.Reader) error {
	result, err := io.ReadAll(io.LimitReader(body, wire.MaxWorkflowValue+1))
	switch {
	case err != nil:
		return fmt.Errorf("the body of the answer is cut off: %w", err)
	case len(result) > wire.MaxWorkflowValue:
		return fmt.Errorf("the body of the answer has more than the %d bytes that a result may have", wire.MaxWorkflowValue)
	}
	return d.SetLargeResult(result)
}

// retryAfter reads Retry-After, which has seconds or a date.
func retryAfter(h http.Header, now time.Time) (time.Duration, bool) {
	text := h.Get("Retry-After")
	// Some servers send fractions.
	if seconds, err := strconv.ParseFloat(text, 64); err == nil && seconds >= 0 {
		return time.Duration(min(seconds, retryAfterMax.Seconds()) * float64(time.Second)), true
	}
	at, err := http.ParseTime(text)
	if err != nil {
		return 0, false
	}
	if serverNow, err := http.ParseTime(h.Get("Date")); err == nil {
		now = serverNow // the date is by the server's clock
	}
	return min(max(at.Sub(now), 0), retryAfterMax), true
}
