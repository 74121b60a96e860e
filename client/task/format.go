package task

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/wire"
)

const (
	// A broker keeps places and facts from these format versions on.
	placeFormat = 8
	factsFormat = 9
	// formatPause is how long a job waits for such a broker.
	formatPause = 30 * time.Second
)

var (
	errNoPlace = errors.New("CheckReplay needs a broker with format version 8, which keeps where a run has stopped: " +
		"upgrade the broker and remove its pin of format_version, or leave the option out until then")
	errNoFacts = errors.New("an edition, Ask and AtMostOnce need a broker with format version 9: " +
		"upgrade the broker and remove its pin of format_version, or leave them out until then")
)

// lacksFormat reports whether the broker is known to have an older format.
func (a *App) lacksFormat(ctx context.Context, queue string, version int64) bool {
	if a.format.Load() >= version {
		return false
	}
	found, err := a.c.Queue(a.asWorker(ctx), queue)
	if err != nil {
		return false
	}
	a.format.Store(int64(found.FormatVersion))
	return int64(found.FormatVersion) < version
}

// requireFormats fails if the broker is too old for a task of the queue.
func (a *App) requireFormats(ctx context.Context, queue string) error {
	for task, route := range a.routes {
		switch {
		case route.Queue != queue:
		case route.rules.has(recordingRules) && a.lacksFormat(ctx, queue, factsFormat):
			return fmt.Errorf("mortarmq: task %s: %w", task, errNoFacts)
		case route.rules.has(RuleCheckReplay) && a.lacksFormat(ctx, queue, placeFormat):
			return fmt.Errorf("mortarmq: task %s: %w", task, errNoPlace)
		}
	}
	return nil
}

// requireFormat keeps a job of App.Handler from running a step that the broker
// would refuse to save.
func (r *run) requireFormat(ctx context.Context) error {
	switch {
	case r.rules.has(recordingRules) && r.app.lacksFormat(ctx, r.queue, factsFormat):
		return errNoFacts
	case r.isChecked && !r.keepsPlace:
		return errNoPlace
	}
	return nil
}

// requireFacts fails if the run cannot make a call that depends on its facts.
func (r *run) requireFacts(ctx context.Context, what string) error {
	if err := r.refuseInSubscriber(what); err != nil {
		return err
	}
	if !r.isChecked {
		return mistakef(`mortarmq: %s needs an Edition or CheckReplay: use Edition: "0.9"`, what)
	}
	if r.delivery != nil && r.app.lacksFormat(ctx, r.queue, factsFormat) {
		r.reportOnce(ctx, "a job waits for a newer broker", errNoFacts)
		return client.ReleaseAfter(formatPause, errNoFacts)
	}
	return nil
}

// sizeLimit returns the limit of the run's broker. Only a text above the old
// one costs a request.
func (r *run) sizeLimit(ctx context.Context, text []byte, old, current int) int {
	if len(text) > old && r.delivery != nil && r.app.lacksFormat(ctx, r.queue, factsFormat) {
		return old
	}
	return current
}

func (r *run) valueLimit(ctx context.Context, text []byte) int {
	return r.sizeLimit(ctx, text, wire.MaxLargeValue, wire.MaxWorkflowValue)
}
