package sqs

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"uuid"

	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/gateway/internal/service"
	"github.com/mortarmq/mortarmq/wire/api"
)

// A message move task runs in steps on the node that received the request. Each
// message is moved by one atomic op, so an interrupted task neither loses nor
// duplicates messages. The task's state is stored as an attribute of the
// dead-letter queue, so every node can list and cancel it.
const (
	taskPrefix = attributePrefix + "task."
	// A cancel is stored as a separate attribute, because only the node that
	// runs the task may write its state.
	cancelPrefix = attributePrefix + "cancel."

	tasksKept     = 10
	tasksRunning  = 64 // on one node
	moveRateMax   = 500
	stepMessages  = 1000
	reasonMax     = 300
	lastWordsTime = time.Second
	// silenceMax is how long a task's state may go without an update before the
	// task is reported as failed, on the assumption that its node has stopped.
	silenceMax = time.Minute
)

const (
	statusRunning    = "RUNNING"
	statusCompleted  = "COMPLETED"
	statusCancelling = "CANCELLING"
	statusCancelled  = "CANCELLED"
	statusFailed     = "FAILED"
)

// task is the state of a move task. Times are in Unix milliseconds.
type task struct {
	id      string
	Status  string `json:"status"`
	To      string `json:"to,omitempty"`
	Rate    int    `json:"rate,omitempty"`
	Moved   uint64 `json:"moved"`
	ToMove  uint64 `json:"to_move"`
	Reason  string `json:"reason,omitempty"`
	Started int64  `json:"started"`
	Updated int64  `json:"updated"`
}

func (t *task) active() bool { return t.Status == statusRunning || t.Status == statusCancelling }

func (t *task) fail(reason string) {
	t.Status = statusFailed
	t.Reason = fmt.Sprintf("%.*s", reasonMax, reason)
}

const reasonNodeStopped = "the node that ran the task has stopped: start a new task for the rest"

// tasks returns the move tasks of a queue, the newest first.
func (q queue) tasks() (tasks []task) {
	for name, value := range q.Attributes {
		id, isTask := strings.CutPrefix(name, taskPrefix)
		t := task{id: id}
		if !isTask || json.Unmarshal([]byte(value), &t) != nil {
			continue
		}
		switch {
		case !t.active():
		case time.Since(time.UnixMilli(t.Updated)) > silenceMax:
			t.fail(reasonNodeStopped)
		case q.Attributes[cancelPrefix+id] != "":
			t.Status = statusCancelling
		}
		tasks = append(tasks, t)
	}
	slices.SortFunc(tasks, func(a, b task) int { return cmp.Or(cmp.Compare(b.Started, a.Started), cmp.Compare(a.id, b.id)) })
	return tasks
}

// mover runs a task.
type mover struct {
	task
	caller  service.Caller
	queue   string
	options admin.MoveOptions
	skipped uint64
}

// save stores the task's state as an attribute of the queue, together with the
// attribute changes in changes. It returns the updated queue.
func (m *mover) save(ctx context.Context, changes map[string]*string) (queue, error) {
	m.Updated = time.Now().UnixMilli()
	state, _ := json.Marshal(m.task) // cannot fail: it has only strings and numbers
	changes[taskPrefix+m.id] = new(string(state))
	q, err := m.caller.Change(ctx, m.queue, api.TopicChange{Attributes: changes})
	return queue{&q}, err
}

// step moves the next messages, and stores the state.
func (m *mover) step(ctx context.Context) error {
	moved, err := m.caller.Redrive(ctx, m.queue, m.options)
	if err != nil {
		return err
	}
	m.options.From, m.options.Until = moved.Next, moved.Until
	m.Moved += moved.Moved
	m.skipped += moved.Skipped
	switch {
	case moved.Done && m.skipped > 0:
		m.fail(fmt.Sprintf("CouldNotDetermineMessageSource: %d messages stay, "+
			"because their source is unknown, gone, closed to the caller, or lacks this queue in its RedrivePolicy", m.skipped))
	case moved.Done:
		m.Status = statusCompleted
	}
	_, err = m.save(ctx, map[string]*string{})
	return err
}

// run executes steps until the task completes, fails or is cancelled.
// startMoveTask has already executed the first step.
func (m *mover) run(ctx context.Context) {
	var pause time.Duration
	if m.Rate > 0 {
		pause = time.Second
	}
	for m.active() {
		service.Sleep(ctx, pause) // if ctx ends, the next call fails
		q, err := m.caller.Describe(ctx, m.queue)
		switch {
		case err != nil:
		case q.Attributes[taskPrefix+m.id] == "": // the queue was deleted and recreated
			return
		case q.Attributes[cancelPrefix+m.id] != "":
			m.Status = statusCancelled
			_, err = m.save(ctx, map[string]*string{})
		default:
			err = m.step(ctx)
		}
		if err != nil {
			m.giveUp(ctx, err)
		}
	}
}

func (m *mover) giveUp(ctx context.Context, err error) {
	if ctx.Err() != nil {
		m.fail(reasonNodeStopped)
	} else {
		m.fail(faultOf(err).message)
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), lastWordsTime)
	defer cancel()
	_, _ = m.save(ctx, map[string]*string{}) // if this fails, the task is reported as failed after silenceMax
}

// queueOfARN fetches the queue that arn names. parameter is the name of the
// request's parameter, for error messages.
func (r request) queueOfARN(parameter, arn string) (queue, error) {
	name, ok := nameInARN(arn)
	if !ok {
		return queue{}, invalidValue.with("%s must be the ARN of a queue.", parameter)
	}
	q, err := r.describe(name)
	switch {
	case errors.Is(err, errBuiltIn):
		err = notFound.with("%v", err)
	case err != nil && faultOf(err).kind == noQueue:
		err = notFound.with("The resource that you specified for the %s parameter doesn't exist.", parameter)
	}
	return q, err
}

type startInput struct {
	SourceArn, DestinationArn    string
	MaxNumberOfMessagesPerSecond *int
}

// newMover validates a StartMessageMoveTask request, and returns a mover for it
// together with the source queue.
func (r request) newMover(in *startInput) (*mover, queue, error) {
	q, err := r.queueOfARN("SourceArn", in.SourceArn)
	if err = cmp.Or(err, inRange("MaxNumberOfMessagesPerSecond", in.MaxNumberOfMessagesPerSecond, 1, moveRateMax)); err != nil {
		return nil, q, err
	}
	t := task{
		id: uuid.NewV4().String(), Status: statusRunning, Rate: valueOr(in.MaxNumberOfMessagesPerSecond, 0),
		ToMove: q.Ready + q.Blocked + q.Delayed, Started: time.Now().UnixMilli(),
	}
	if in.DestinationArn != "" {
		to, err := r.queueOfARN("DestinationArn", in.DestinationArn)
		if err != nil {
			return nil, q, err
		}
		if to.Name == q.Name || to.fifo() != q.fifo() {
			return nil, q, invalidValue.with("The destination must be another queue of the same type as the source.")
		}
		t.To = to.Name
	}
	if slices.ContainsFunc(q.tasks(), func(t task) bool { return t.active() }) {
		return nil, q, invalidValue.with("There is already a task running. Only one active task is allowed for a source queue arn at a given time.")
	}
	options := admin.MoveOptions{To: t.To, Limit: uint64(cmp.Or(t.Rate, stepMessages))}
	return &mover{task: t, caller: r.Caller, queue: q.Name, options: options}, q, nil
}

func (r request) startMoveTask(in *startInput) (any, error) {
	m, q, err := r.newMover(in)
	if err != nil {
		return nil, err
	}
	defer r.api.tasks.Add(-1)
	if r.api.tasks.Add(1) > tasksRunning {
		return nil, throttled.with("This node runs %d move tasks, which is its limit.", tasksRunning)
	}

	removed := map[string]*string{}
	for i, old := range q.tasks() {
		if i >= tasksKept-1 {
			removed[taskPrefix+old.id] = nil
			removed[cancelPrefix+old.id] = nil
		}
	}
	if _, err := m.save(r.ctx, removed); err != nil {
		return nil, err
	}
	// The first step runs within the request, so that a missing permission is
	// reported to the caller.
	if err := m.step(r.ctx); err != nil {
		m.giveUp(r.ctx, err)
		return nil, err
	}
	handle := taskHandle(m.id, q.Name)

	api := r.api // the goroutine must not use r, which is invalid after the response
	api.tasks.Add(1)
	r.Caller.Go(func(ctx context.Context) {
		defer api.tasks.Add(-1)
		m.run(ctx)
	})
	return struct{ TaskHandle string }{handle}, nil
}

func taskHandle(id, queue string) string {
	return base64.StdEncoding.EncodeToString([]byte(id + " " + queue))
}

func (r request) cancelMoveTask(in *struct{ TaskHandle string }) (any, error) {
	handle, err := base64.StdEncoding.DecodeString(in.TaskHandle)
	id, name, ok := strings.Cut(string(handle), " ")
	if err != nil || !ok {
		return nil, invalidValue.with("Value for parameter TaskHandle is invalid.")
	}
	q, err := r.queueOfARN("SourceArn", r.arnPrefix()+name)
	if err != nil {
		return nil, err
	}
	tasks := q.tasks()
	i := slices.IndexFunc(tasks, func(t task) bool { return t.id == id })
	switch {
	case i < 0:
		return nil, notFound.with("Task does not exist.")
	case !tasks[i].active():
		return nil, notFound.with("Only active tasks can be cancelled.")
	}
	_, err = r.Caller.Change(r.ctx, name, api.TopicChange{Attributes: map[string]*string{cancelPrefix + id: new("true")}})
	return struct{ ApproximateNumberOfMessagesMoved uint64 }{tasks[i].Moved}, err
}

// listedTask is an entry in the response to ListMessageMoveTasks.
type listedTask struct {
	TaskHandle                        string `json:",omitempty"`
	Status                            string
	SourceArn                         string
	DestinationArn                    string `json:",omitempty"`
	MaxNumberOfMessagesPerSecond      int    `json:",omitempty"`
	ApproximateNumberOfMessagesMoved  uint64
	ApproximateNumberOfMessagesToMove uint64
	FailureReason                     string `json:",omitempty"`
	StartedTimestamp                  int64
}

func (r request) listMoveTasks(in *struct {
	SourceArn  string
	MaxResults *int
}) (any, error) {
	q, err := r.queueOfARN("SourceArn", in.SourceArn)
	if err = cmp.Or(err, inRange("MaxResults", in.MaxResults, 1, tasksKept)); err != nil {
		return nil, err
	}
	listed := []listedTask{}
	tasks := q.tasks()
	for _, t := range tasks[:min(len(tasks), valueOr(in.MaxResults, 1))] {
		l := listedTask{
			Status: t.Status, SourceArn: r.arnPrefix() + q.Name, MaxNumberOfMessagesPerSecond: t.Rate, FailureReason: t.Reason,
			ApproximateNumberOfMessagesMoved: t.Moved, ApproximateNumberOfMessagesToMove: t.ToMove, StartedTimestamp: t.Started,
		}
		if t.Status == statusRunning {
			l.TaskHandle = taskHandle(t.id, q.Name)
		}
		if t.To != "" {
			l.DestinationArn = r.arnPrefix() + t.To
		}
		listed = append(listed, l)
	}
	return struct{ Results []listedTask }{listed}, nil
}
