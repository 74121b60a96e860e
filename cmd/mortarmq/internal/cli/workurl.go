package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/webhook"
	"github.com/mortarmq/mortarmq/internal/textfile"
)

// While its endpoint cannot be reached, a worker pauses between its tries.
const (
	reachPauseMin = 250 * time.Millisecond
	reachPauseMax = 5 * time.Second
)

// poster runs the jobs of work --url.
type poster struct {
	*jobRunner
	endpoint *webhook.Endpoint
	worker   *client.Worker
	backoff  *backoff

	mu       sync.Mutex
	pause    time.Duration // the last one; 0 while the endpoint is reached
	resumeAt time.Time
}

// openEndpoint returns the endpoint of --url, or nil without that flag.
func (o *workOptions) openEndpoint(ctx context.Context, c *call) (*webhook.Endpoint, error) {
	if o.url == "" {
		return nil, nil
	}
	e, err := webhook.New(o.url, o.parallel)
	if err != nil {
		return nil, usagef("--url: %v", err)
	}
	e.Results = o.result
	if o.secretFile == nil {
		return e, nil
	}
	return unlessInterrupted(ctx, func() (*webhook.Endpoint, error) { // the file may be a pipe
		file, err := os.ReadFile(textfile.Path(*o.secretFile))
		if err != nil && strings.HasPrefix(*o.secretFile, "whsec_") {
			return nil, usagef("--secret-file takes the name of a file, not the secret itself")
		}
		var weak bool
		if err == nil {
			e.Signer, weak, err = webhook.ParseSecret(file)
		}
		if err != nil {
			return nil, usagef("--secret-file: %v", err)
		}
		if weak {
			c.notef("--secret-file: the secret is short, and may be guessed. To make a better one: %s", webhook.SecretRecipe)
		}
		return e, nil
	})
}

// handle POSTs a job, and returns the result for its handler.
func (p *poster) handle(ctx context.Context, d *client.Delivery) error {
	p.idle.Store(false)
	ctx, cancel := p.withTimeout(ctx)
	defer cancel()
	err := p.endpoint.Post(ctx, p.c.args[0], d)
	if _, unreachable := errors.AsType[webhook.UnreachableError](err); unreachable {
		p.onUnreachable(err)
		return client.Unseen(nil)
	}
	status, answered := errors.AsType[*webhook.StatusError](err)
	if err == nil || answered {
		p.onReached()
	}

	switch cause := context.Cause(ctx); {
	case err == nil:
		return nil
	case answered:
	case errors.Is(cause, errTimeout):
		err = cause
	case cause != nil: // the job is lost
		return p.release(d, cause)
	case sleepUntil(p.interrupted, time.Now().Add(signalWaitShort)) != nil: // the endpoint may stop with the worker
		return p.release(d, fmt.Errorf("%w while stopping", err))
	}

	result, prefix := err, ""
	switch {
	case !answered:
	case status.HasRetryAfter && p.backoff.isAhead(d, status.RetryAfter):
		result, prefix = client.ReleaseAfter(max(status.RetryAfter, uncountedDelayMin), err), "not counted: "
	case status.HasRetryAfter:
		result = client.RetryAfter(status.RetryAfter, err)
	case p.o.rejectStatus.has(status.Status):
		result, prefix = client.Reject(err), "rejected: "
	}
	p.c.notef("%s, attempt %d: %s%.200s", p.name(d), d.Attempt, prefix, strings.Join(strings.Fields(err.Error()), " "))
	return result
}

// onUnreachable takes no jobs for a while, so that other workers get them.
func (p *poster) onUnreachable(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Now().Before(p.resumeAt) {
		return // another request has begun the pause
	}
	if p.pause == 0 {
		p.c.notef("cannot reach %s: %v; jobs wait without losing an attempt", p.endpoint.Host(), err)
	}
	p.pause = min(max(2*p.pause, reachPauseMin), reachPauseMax)
	p.resumeAt = time.Now().Add(p.pause)
	p.worker.Pause()
	time.AfterFunc(p.pause, func() {
		if p.interrupted.Err() == nil {
			p.worker.Resume()
		}
	})
}

func (p *poster) onReached() {
	p.mu.Lock()
	defer p.mu.Unlock()
	// During a pause, the answer is to a request from before.
	if p.pause != 0 && !time.Now().Before(p.resumeAt) {
		p.pause = 0
		p.c.notef("reached %s again", p.endpoint.Host())
	}
}
