package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/pflag"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/process"
	"github.com/mortarmq/mortarmq/internal/joboption"
	"github.com/mortarmq/mortarmq/wire"
)

const (
	// startPause is the pause after a command could not be started.
	startPause = time.Second
	// A service manager signals the worker and its commands one after the
	// other, so a command may fail before the worker has seen its own signal.
	// The worker waits for that: long if the command looks interrupted, and
	// otherwise briefly, because a command may handle the signal itself.
	signalWaitLong  = time.Second
	signalWaitShort = 20 * time.Millisecond
)

// runner runs the commands of work and of sub --exec. It decides whether a
// failure is the job's or the worker's. Only the former counts as an attempt.
type runner struct {
	c           *call
	interrupted context.Context // ends with the first signal
	timeout     time.Duration   // of each command; 0 means none
	// name names a delivery in a message.
	name func(*client.Delivery) string
	// reason returns the text for the dead letter of a failed command.
	reason func(*process.ExitError) string
	// longTexts says that the group keeps more than wire.MaxNackText of it.
	longTexts bool
	// results makes the standard output of a command the result of its job.
	results bool
	// rejectExit has the exit codes that dead-letter the job without a retry.
	rejectExit *codeList
	// fail stops the worker, which then exits with the error.
	fail func(error)
}

func rejectExitFlag(f *pflag.FlagSet) *codeList {
	l := &codeList{lowest: 1, highest: 255, example: "2,64-78"}
	f.Var(l, "reject-exit", "exit codes of the command that dead-letter the job without a retry, such as "+l.example)
	return l
}

var errTimeout = errors.New("timeout")

// withTimeout returns the context of one job.
func (r *runner) withTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	if r.timeout == 0 {
		return ctx, func() {}
	}
	return context.WithTimeoutCause(ctx, r.timeout, fmt.Errorf("%w after %v", errTimeout, r.timeout))
}

// run runs cmd for a delivery, and returns the result for its handler.
func (r *runner) run(ctx context.Context, d *client.Delivery, cmd *exec.Cmd) error {
	ctx, cancel := r.withTimeout(ctx)
	defer cancel()
	cmd.Env = append(cmd.Environ(), deliveryEnv(d)...)
	command := process.Command{Cmd: cmd, Input: d.Value, Stdout: r.c.Stdout, Stderr: r.c.Stderr}
	command.Notify = func(text string) { r.c.notef("%s: %s", r.name(d), text) }
	var output resultBuffer
	if r.results {
		command.Stdout = &output
	}
	err := command.Run(ctx)
	if err == nil && r.results {
		result, size := output.take()
		if size > wire.MaxWorkflowValue {
			return r.failure(d, errors.New(wire.ResultTooLarge(size)), wire.ResultTooLarge(size))
		}
		return d.SetLargeResult(result)
	}
	if err == nil {
		return nil
	}

	exit, ran := errors.AsType[*process.ExitError](err)
	if !ran {
		defer time.Sleep(startPause)
		return r.release(d, err)
	}
	if cause := context.Cause(ctx); errors.Is(cause, errTimeout) {
		return r.failure(d, cause, cause.Error())
	} else if errors.Is(cause, client.ErrCancelled) {
		r.c.notef("%s is cancelled", r.name(d))
		return cause
	} else if cause != nil { // the job is lost, or a stop has waited long enough
		return r.release(d, cause)
	}
	if err := process.CheckOutput(command.Stdout); err != nil {
		// Every later command would fail too.
		r.fail(fmt.Errorf("cannot write to standard output: %w", err))
		return r.release(d, exit)
	}
	wait := signalWaitShort
	if exit.Interrupted {
		wait = signalWaitLong
	}
	if sleepUntil(r.interrupted, time.Now().Add(wait)) != nil {
		return r.release(d, fmt.Errorf("%w while stopping", exit))
	}
	if r.rejectExit.has(exit.Code) {
		return client.Reject(r.failure(d, fmt.Errorf("rejected: %w", exit), r.reason(exit)))
	}
	return r.failure(d, exit, r.reason(exit))
}

// release gives a delivery back without a failed attempt.
func (r *runner) release(d *client.Delivery, why error) error {
	r.c.notef("%s goes back without a failed attempt: %s", r.name(d), errorText(why))
	return client.Release(why)
}

// failure reports a failed attempt, and returns its error. text is for the dead
// letter.
func (r *runner) failure(d *client.Delivery, why error, text string) error {
	r.c.notef("%s, attempt %d: %s", r.name(d), d.Attempt, errorText(why))
	if len(text) > wire.MaxNackText && !r.longTexts {
		// The cause may be at either end.
		const dots = " ... "
		const half = (wire.MaxNackText - len(dots)) / 2
		text = strings.ToValidUTF8(text[:half]+dots+text[len(text)-half:], "")
	}
	return errors.New(text)
}

// noteWaiting says why a worker does not exit at the first signal.
func (c *call) noteWaiting(what string) {
	c.notef("waiting for %s; a second signal ends this at once", what)
}

// deliveryEnv returns the variables that tell a command about its message.
func deliveryEnv(d *client.Delivery) []string {
	env := []string{
		"MORTARMQ_KEY=" + string(bytes.ReplaceAll(d.Key, []byte{0}, nil)),
		"MORTARMQ_PARTITION=" + strconv.Itoa(int(d.Partition)),
		"MORTARMQ_SEQUENCE=" + strconv.FormatUint(d.Sequence, 10),
		"MORTARMQ_ATTEMPT=" + strconv.Itoa(d.Attempt),
		"MORTARMQ_FAILURES=" + strconv.Itoa(d.Failures()),
		"MORTARMQ_MAX_ATTEMPTS=" + strconv.Itoa(d.MaxAttempts),
		"MORTARMQ_PRIORITY=" + d.Priority.String(),
		"MORTARMQ_JOB=" + d.JobID(),
	}
	// An absent option is set too. Otherwise the command would inherit ours.
	options := d.Options()
	for _, o := range joboption.All {
		env = append(env, "MORTARMQ_"+strings.ToUpper(o.Name)+"="+*o.Field(&options))
	}
	return append(env, headersEnv(d.Headers())...)
}

// surviveClosedPipes makes a write to a closed stdout or stderr return an
// error. By default it kills the program, which would cost its deliveries an
// attempt. The signal is caught and not ignored, because commands would inherit
// that.
func surviveClosedPipes() { signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE) }
