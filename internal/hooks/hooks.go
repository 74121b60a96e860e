// Package hooks gives MortarMQ's own packages what client and client/admin do
// not export, because an exported name is promised for ever. Those two set the
// variables at their start. They import this package, so their types are any
// here.
package hooks

import (
	"context"
	"time"

	"github.com/mortarmq/mortarmq/internal/endpoint"
	"github.com/mortarmq/mortarmq/internal/workflow"
	"github.com/mortarmq/mortarmq/wire/api"
)

var (
	// Send sends any request through a *client.Client, and decodes its answer.
	// It repeats a change that is safe to repeat.
	Send func(ctx context.Context, client any, r endpoint.Request, answer any) error

	// PublishBatch publishes a []client.Message through a *client.Producer, as
	// one core.Batch: it does not wait for room. It returns when it has called
	// report, a func(int, client.Result, error), for each message. The calls
	// come from several goroutines. The end of ctx cancels the publishes.
	PublishBatch func(ctx context.Context, producer, messages, report any)

	// AdminSend is Send for an *admin.Client.
	AdminSend func(ctx context.Context, client any, r endpoint.Request, answer any) error

	// ChangeWorkflows sends a []workflow.Request[client.Message] through a
	// *client.Client.
	ChangeWorkflows func(ctx context.Context, client, requests any) []workflow.Outcome

	// ResetFailures makes a *client.Delivery follow the broker, which does so
	// for each new step.
	ResetFailures func(delivery any)

	// StepBegan makes the nack of a *client.Delivery say that a step has begun.
	StepBegan func(delivery any)

	// IsConnected reports whether a *client.Client has a connection now.
	IsConnected func(client any) bool

	// SetTaskResult is SetLargeResult of a *client.Delivery, but the job is
	// rejected if the result is too large for the broker.
	SetTaskResult func(delivery any, result []byte) error

	// SetLog replaces the log that the worker of a *client.Delivery sends with
	// its renewals, and with its ack or nack.
	SetLog func(delivery any, text string)

	// WorkerVersion returns the version of the worker of a *client.Delivery, or
	// "".
	WorkerVersion func(delivery any) string

	// DeliveryOf returns the *client.Delivery that a worker would get of a job.
	// It has no receipt, and is only for reading.
	DeliveryOf func(job *api.Job) (any, error)

	// AwaitStatus reads a status through a *client.Client, and waits up to
	// timeout for a value or the job's end.
	AwaitStatus func(ctx context.Context, client any, queue, job, key string, timeout time.Duration) (value []byte, found bool, err error)
)
