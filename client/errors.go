package client

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/mortarmq/mortarmq/client/core"
	"github.com/mortarmq/mortarmq/internal/reason"
	"github.com/mortarmq/mortarmq/wire"
)

// Errors to test for with errors.Is. One error may be several of them.
var (
	// ErrOutcomeUnknown means that a request may have had its effect, or may
	// yet have it: the message may be published, the topic may be created. An
	// error that is not ErrOutcomeUnknown means that the request had no effect.
	ErrOutcomeUnknown = errors.New("mortarmq: the outcome is unknown")
	// ErrTopicReplaced means that a publish was sent and not answered when its
	// topic was deleted, was deleted and created again, or the broker's data
	// were replaced. The message is not published to the new topic. The error
	// also is ErrOutcomeUnknown.
	ErrTopicReplaced = errors.New("mortarmq: the topic was replaced")
	// ErrClosed means that the Client or the Producer was closed.
	ErrClosed = errors.New("mortarmq: closed")
	// ErrNoBroker means that Dial reached no broker that leads.
	ErrNoBroker = errors.New("mortarmq: no broker reached")
	// ErrRunning means that Consumer.Run or Worker.Run was called before.
	ErrRunning = errors.New("mortarmq: the consumer has been run already")

	// ErrUnauthorized means that the token is missing or wrong (AUTH_FAILED,
	// AUTH_TIMEOUT or NOT_AUTHENTICATED).
	ErrUnauthorized = errors.New("mortarmq: not authenticated")
	// ErrNotPermitted means that the token's user lacks the right
	// (NOT_PERMITTED).
	ErrNotPermitted = errors.New("mortarmq: not permitted")
	// ErrNotFound means that the topic, partition, group or job does not exist
	// (UNKNOWN_TOPIC, UNKNOWN_PARTITION, UNKNOWN_GROUP or UNKNOWN_JOB).
	ErrNotFound = errors.New("mortarmq: not found")
	// ErrReceiptGone means that the message of a receipt is settled or was
	// delivered again (UNKNOWN_DELIVERY or STALE_OWNER).
	ErrReceiptGone = errors.New("mortarmq: the message is settled or was delivered again")
	// ErrCancelled means that a running job is cancelled (JOB_CANCELLED). It is
	// also the cause with which the context of its handler ends.
	ErrCancelled = errors.New("mortarmq: the job is cancelled")
)

// Every refusal by the broker is one of these, according to the first digit of
// its code.
var (
	// ErrSession is a refusal with a code 0x0xxx. The request, the connection
	// or the membership in a group is not valid.
	ErrSession = errors.New("mortarmq: refused by protocol or session")
	// ErrMetadata is a refusal with a code 0x2xxx. It is about the definition
	// of a topic or group, such as another number of partitions.
	ErrMetadata = errors.New("mortarmq: refused by the metadata")
	// ErrQuota is a refusal with a code 0x4xxx. A limit of the broker is
	// reached: a rate, a quota, credit or disk space.
	ErrQuota = errors.New("mortarmq: refused by back-pressure or a quota")
	// ErrReplication is a refusal with a code 0x6xxx. The broker cannot commit
	// now, or does not lead.
	ErrReplication = errors.New("mortarmq: refused by replication")
)

// Error is a request that failed. Use errors.As to get it, or CodeOf for its
// code.
type Error struct {
	// Code is why the broker refused the request, or wire.CodeOK if it did not.
	// Two Errors with the same Code are equal for errors.Is.
	Code wire.Code
	// Op is the request.
	Op wire.Op
	// Message is the broker's text, or what happened instead of an answer.
	Message string
	// Unknown means that the request may have had its effect, see
	// ErrOutcomeUnknown.
	Unknown bool
	// Reason tells refusals apart that share a Code, such as "format_version".
	// Most have none. docs/reference/errors.md lists the reasons.
	Reason string

	cause error // ErrClosed, ErrTopicReplaced or a context's error
}

// Error returns the request, why it failed, and what to do.
func (e *Error) Error() string {
	var b strings.Builder
	b.WriteString("mortarmq: ")
	if e.Op.Known() {
		b.WriteString(e.Op.String())
		b.WriteString(": ")
	}
	sep := ""
	add := func(s string) {
		if s != "" {
			b.WriteString(sep)
			b.WriteString(s)
			sep = ": "
		}
	}
	if e.Code != wire.CodeOK {
		add(e.Code.String())
	}
	add(e.Message)
	if e.Message == "" {
		if info, ok := e.Code.Info(); ok {
			add(info.Advice)
		}
	}
	if e.cause != nil {
		add(inner{e.cause}.Error())
	}
	if e.Unknown {
		b.WriteString(" (the outcome is unknown)")
	}
	return b.String()
}

// inner is an error whose text stands inside that of another one, so it does
// not name the library again.
type inner struct{ error }

func (e inner) Error() string { return strings.TrimPrefix(e.error.Error(), "mortarmq: ") }
func (e inner) Unwrap() error { return e.error }

// Unwrap returns ErrClosed, ErrTopicReplaced or the context's error, if one of
// them is the cause.
func (e *Error) Unwrap() error { return e.cause }

// Is reports whether e is one of this package's Err values, or has the Code of
// target.
func (e *Error) Is(target error) bool {
	if t, ok := target.(*Error); ok {
		return t.Code == e.Code && t.Code != wire.CodeOK
	}
	segment := e.Code &^ 0x0FFF
	switch target {
	case ErrOutcomeUnknown:
		return e.Unknown
	case ErrSession:
		return segment == 0x0000 && e.Code != wire.CodeOK
	case ErrMetadata:
		return segment == 0x2000
	case ErrQuota:
		return segment == 0x4000
	case ErrReplication:
		return segment == 0x6000
	case ErrUnauthorized:
		return e.Code == wire.CodeAuthFailed || e.Code == wire.CodeAuthTimeout || e.Code == wire.CodeNotAuthenticated
	case ErrNotPermitted:
		return e.Code == wire.CodeNotPermitted
	case ErrReceiptGone:
		return e.Code == wire.CodeUnknownDelivery || e.Code == wire.CodeStaleOwner
	case ErrNotFound:
		return e.Code == wire.CodeUnknownTopic || e.Code == wire.CodeUnknownPartition || e.Code == wire.CodeUnknownGroup || e.Code == wire.CodeUnknownJob
	case ErrCancelled:
		return e.Code == wire.CodeJobCancelled
	}
	return false
}

// CodeOf returns the code with which the broker refused the request that err is
// about. It returns false if the broker did not refuse it.
func CodeOf(err error) (wire.Code, bool) {
	var e *Error
	if errors.As(err, &e) && e.Code != wire.CodeOK {
		return e.Code, true
	}
	return wire.CodeOK, false
}

// fromCore returns the error for a core.Err, or nil if that is success.
func fromCore(err *core.Err) error {
	if !err.Failed() {
		return nil
	}
	e := &Error{Code: err.Code, Op: err.Op, Message: err.Message, Unknown: err.Unknown, Reason: reason.Of(err.Code, err.Message)}
	switch err.Reason {
	case core.ReasonClosed:
		e.cause = ErrClosed
	case core.ReasonReplaced:
		e.cause = ErrTopicReplaced
	case core.ReasonDisconnected:
		if e.Unknown {
			e.Message = "the connection broke before the answer"
		}
	}
	return e
}

// withContext makes the context's error the cause of err, if err has none.
func withContext(ctx context.Context, err error) error {
	var e *Error
	if errors.As(err, &e) && e.cause == nil {
		e.cause = context.Cause(ctx)
	}
	return err
}

// contextEnded returns the error of a wait that the context ended. The wait had
// no effect.
func contextEnded(ctx context.Context, during string) error {
	return fmt.Errorf("mortarmq: %s: %w", during, context.Cause(ctx))
}
