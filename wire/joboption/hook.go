package joboption

import (
	"bytes"
	"errors"
	"fmt"
	"net/url"
	"strings"

	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// A hook is a job that is published when another job dies or is cancelled.
// These headers of the hook's job describe the job that has ended.
const (
	HeaderEndedJob      = endedPrefix + "job"
	HeaderEndedQueue    = endedPrefix + "queue"
	HeaderEndedTask     = endedPrefix + "task"
	HeaderEndedState    = endedPrefix + "state"
	HeaderEndedReason   = endedPrefix + "reason"
	HeaderEndedWorkflow = endedPrefix + "workflow"

	endedPrefix = "ended-"
)

// HeaderParent marks a publish that a running job makes, and its value is that
// job's id. Such a publish may use the reserve margin of a quota or of a full
// disk. The broker does not verify the id, because the margin is bounded, and
// the job may have been acked early.
const HeaderParent = "mortarmq-parent"

// The job that an on_dead or on_cancel hook publishes copies the headers of the
// ended job. It adds at most this many headers, and this many bytes of headers.
const (
	hookHeaders = 10
	hookBytes   = 1024
)

// Hook is the parsed value of OnDead or OnCancel. It describes the job to
// publish when a job dies or is cancelled. Its text is written like a URL, such
// as "release?queue=stock&attempts=10".
type Hook struct {
	Queue       string // "" means the queue of the ended job
	Priority    wire.Priority
	api.Options // only Task and the options in hookOptions are used
}

var hookOptions = [...]*Option{Attempts, Backoff, BackoffMax, Cost, FreeWakes, InheritKey, Fallback}

// String is the inverse of ParseHook.
func (h Hook) String() string {
	query := url.Values{}
	if h.Queue != "" {
		query.Set("queue", h.Queue)
	}
	if h.Priority != wire.PriorityNormal {
		query.Set("priority", h.Priority.String())
	}
	for _, o := range hookOptions {
		if text := *o.Field(&h.Options); text != "" && o != Fallback {
			query.Set(o.Name, text)
		}
	}
	text := query.Encode()
	if h.Fallback != "" { // last, as in the hooks that are stored
		text = strings.TrimPrefix(text+"&fallback="+url.QueryEscape(h.Fallback), "&")
	}
	return strings.TrimSuffix(url.PathEscape(h.Task)+"?"+text, "?")
}

// ParseHook reads and checks the text of a hook.
func ParseHook(text string) (h Hook, err error) {
	task, query, hasQuery := strings.Cut(text, "?")
	if h.Task, err = url.PathUnescape(task); err != nil {
		return h, err
	}
	if _, err := Task.Parse(h.Task); err != nil || !hasQuery {
		return h, err
	}
	for parameter := range strings.SplitSeq(query, "&") {
		name, escaped, _ := strings.Cut(parameter, "=")
		value, err := url.QueryUnescape(escaped)
		if err == nil {
			err = h.set(name, value)
		}
		if err != nil {
			return h, err
		}
	}
	return h, nil
}

func (h *Hook) set(name, value string) (err error) {
	switch name {
	case "queue":
		h.Queue = value
		return wire.CheckTopicName([]byte(value))
	case "priority":
		h.Priority, err = wire.ParsePriority(value)
		return err
	}
	for _, o := range hookOptions {
		if o.Name == name {
			*o.Field(&h.Options) = value
			_, err = o.Parse(value)
			return err
		}
	}
	return fmt.Errorf("a hook takes queue, priority, attempts, backoff, backoff_max, cost, free_wakes, inherit_key and fallback, not %.40q", name)
}

// extraHeaders returns how many of the options Cost, FreeWakes, InheritKey and
// Fallback the hook sets. Each adds a header to the hook's job, beyond the
// number in hookHeaders.
func (h Hook) extraHeaders() (n int) {
	for _, o := range [...]*Option{Cost, FreeWakes, InheritKey, Fallback} {
		if *o.Field(&h.Options) != "" {
			n++
		}
	}
	return n
}

// InheritsKey reports whether the option InheritKey is set in the hook, or in
// ofEnded, the headers of the ended job.
func (h Hook) InheritsKey(ofEnded wire.Headers) bool {
	return h.InheritKey.IsOn() || InheritKey.In(ofEnded) != nil
}

func checkHook(text string) error {
	_, err := ParseHook(text)
	return err
}

// Hooks returns the hooks in the headers h of a job that is being published. It
// returns an error if the job is a dead letter, or is too large for the headers
// that a hook's job adds. h must have passed Check.
func Hooks(h wire.Headers, valueSize int) (hooks []Hook, err error) {
	for tag, text := range h.Options {
		if tag == OnDead.Tag || tag == OnCancel.Tag {
			hook, _ := ParseHook(string(text))
			hooks = append(hooks, hook)
		}
	}
	if hooks == nil {
		return nil, nil
	}
	count, _ := h.Count()
	count += max(hooks[0].extraHeaders(), hooks[len(hooks)-1].extraHeaders())
	if count+hookHeaders > wire.MaxHeaders || len(h)+hookBytes > min(wire.MaxHeadersLen, wire.MaxValueLen-valueSize) {
		return nil, errors.New("a job with a hook needs room for 10 more headers of 1 KiB in all: make its headers or its value smaller")
	}
	if IsDeadLetter(h) {
		return nil, errors.New("a dead letter starts no hooks: leave out the header " + wire.HeaderSequence + ", or retry the dead job")
	}
	return hooks, nil
}

// IsDeadLetter reports whether h are the headers of a dead letter in a named
// dead-letter queue. Such a job keeps its options for a redrive, but its own
// end triggers no hook.
func IsDeadLetter(h wire.Headers) bool { return h.Get(wire.HeaderSequence) != nil }

// Ended describes the job whose end triggered a hook. The hook's job receives
// it as headers. Workflow is "" if the ended job is not a workflow.
type Ended struct{ Job, Queue, State, Reason, Workflow string }

// Headers returns the headers for the hook's job: the hook's options, the
// "ended-" headers that describe e, and the application's headers from ofEnded,
// the headers of the ended job.
func (h Hook) Headers(e Ended, ofEnded wire.Headers) wire.Headers {
	headers, _ := Encode(h.Options) // ParseHook has checked them
	for _, x := range [...][2]string{
		{HeaderEndedJob, e.Job}, {HeaderEndedQueue, e.Queue}, {HeaderEndedTask, string(Task.In(ofEnded))},
		{HeaderEndedState, e.State}, {HeaderEndedReason, e.Reason}, {HeaderEndedWorkflow, e.Workflow},
	} {
		if x[1] != "" {
			headers = wire.AppendHeader(headers, x[0], x[1])
		}
	}
	for name, value := range wire.Headers(ofEnded.AppendWithoutOrigin(nil)).All {
		if !bytes.HasPrefix(name, []byte(endedPrefix)) {
			headers = wire.AppendHeader(headers, string(name), value)
		}
	}
	return headers
}
