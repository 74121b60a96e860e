package s3store

import (
	"context"
	"errors"
	"io"
	"net/http"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/smithy-go/middleware"
)

var errStalled = errors.New("the transfer has stalled")

// leaveEncodingUnsigned keeps AWS's client from setting Accept-Encoding before
// it signs. Google's front end and some proxies rewrite that header.
func leaveEncodingUnsigned(stack *middleware.Stack) error {
	_, _ = stack.Finalize.Remove("DisableAcceptEncodingGzip") // it fails if there is no such step
	return nil
}

// transport sends signed requests, and ends those that move no more bytes.
type transport struct {
	next    s3.HTTPClient
	outages *outages
}

func (t transport) Do(request *http.Request) (*http.Response, error) {
	timeout := t.outages.stallTimeout
	ctx, cancel := context.WithCancelCause(request.Context())
	watchdog := time.AfterFunc(timeout, func() { cancel(errStalled) })
	moved := func() { watchdog.Reset(timeout) }
	end := func() {
		watchdog.Stop()
		if context.Cause(ctx) == errStalled {
			t.outages.warnf("a transfer has stalled for %v, and begins again", timeout)
		}
		cancel(nil)
	}

	request = request.Clone(ctx)
	request.Header.Set("Accept-Encoding", "identity")
	if request.Body != nil && request.Body != http.NoBody {
		request.Body = watchedBody{ReadCloser: request.Body, moved: moved, closed: func() {}}
	}
	answer, err := t.next.Do(request)
	if err != nil {
		end()
		return nil, err
	}
	t.outages.hasAnswered.Store(true)
	moved()
	answer.Body = watchedBody{ReadCloser: answer.Body, moved: moved, closed: end}
	return answer, nil
}

// watchedBody reports the progress of an upload or a download.
type watchedBody struct {
	io.ReadCloser
	moved, closed func()
}

func (b watchedBody) Read(into []byte) (int, error) {
	n, err := b.ReadCloser.Read(into)
	if n > 0 {
		b.moved()
	}
	return n, err
}

func (b watchedBody) Close() error {
	defer b.closed()
	return b.ReadCloser.Close()
}
