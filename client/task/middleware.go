package task

import (
	"context"
	"slices"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"
	"go.opentelemetry.io/otel/trace/noop"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/wire/api"
)

// Publisher stores a job.
type Publisher func(context.Context, client.Message) (client.Result, error)

// Middleware wraps each publish and each run of an App. A field may be nil.
type Middleware struct {
	Publish func(queue string, next Publisher) Publisher
	Run     func(queue string, next client.Handler) client.Handler
}

// Tracing returns middleware that makes spans by OpenTelemetry's conventions
// for messaging, usually of otel.GetTracerProvider(). The span of a run is a
// child of that of its publish. Below it are spans of the steps that it runs,
// and of the waits whose end it is the first to see.
func Tracing(provider trace.TracerProvider) Middleware {
	t := tracing{provider.Tracer("mortarmq")}
	return Middleware{Publish: t.publish, Run: t.run}
}

type tracing struct{ tracer trace.Tracer }

func (t tracing) publish(queue string, next Publisher) Publisher {
	return func(ctx context.Context, m client.Message) (client.Result, error) {
		ctx, span := t.start(ctx, trace.SpanKindProducer, "send", queue, m.Task)
		propagation.TraceContext{}.Inject(ctx, &m.Headers)
		stored, err := next(ctx, m)
		endSpan(span, stored.JobID(), err)
		return stored, err
	}
}

func (t tracing) run(queue string, next client.Handler) client.Handler {
	return func(ctx context.Context, d *client.Delivery) error {
		ctx = propagation.TraceContext{}.Extract(ctx, new(d.Headers()))
		ctx, span := t.start(ctx, trace.SpanKindConsumer, "process", queue, d.Task())
		err := next(context.WithValue(ctx, tracerKey{}, t.tracer), d)
		endSpan(span, d.JobID(), err)
		return err
	}
}

func (t tracing) start(ctx context.Context, kind trace.SpanKind, operation, queue, task string) (context.Context, trace.Span) {
	return t.tracer.Start(ctx, operation+" "+queue, trace.WithSpanKind(kind), trace.WithAttributes(
		attribute.String("messaging.system", "mortarmq"),
		attribute.String("messaging.operation.type", operation),
		attribute.String("messaging.operation.name", operation),
		attribute.String("messaging.destination.name", queue),
		attribute.String("mortarmq.task", task),
	))
}

// tracerKey is in the context of a run that is traced.
type tracerKey struct{}

func traceStep(ctx context.Context, name string) (context.Context, trace.Span) {
	tracer, ok := ctx.Value(tracerKey{}).(trace.Tracer)
	if !ok {
		return ctx, noop.Span{}
	}
	return tracer.Start(ctx, "step "+name)
}

// traceWait makes the span of a wait that is over. No process has seen all of
// it, so it has the broker's times.
func traceWait(ctx context.Context, wait *api.Step) {
	tracer, ok := ctx.Value(tracerKey{}).(trace.Tracer)
	if !ok {
		return
	}
	began, _ := time.Parse(time.RFC3339, wait.Time) // a zero time stands for now
	ended, _ := time.Parse(time.RFC3339, wait.Ended)
	_, span := tracer.Start(ctx, "wait "+wait.Name, trace.WithTimestamp(began))
	span.End(trace.WithTimestamp(ended))
}

// lastWait returns the name of a wait after whose end nothing has happened, or
// "". The broker may end a wait by itself, so its first reader replays it.
func lastWait(saved *api.Steps) string {
	if len(saved.Items) == 0 || len(saved.Failures) > 0 {
		return ""
	}
	last := saved.Items[len(saved.Items)-1]
	hasEndedLater := func(s api.Step) bool { return isFinal(&s) && s.Ended > last.Ended }
	if last.Kind == api.StepValue || slices.ContainsFunc(saved.Items, hasEndedLater) {
		return ""
	}
	return last.Name
}

func endSpan(span trace.Span, job string, err error) {
	if job != "" {
		span.SetAttributes(attribute.String("messaging.message.id", job))
	}
	if err != nil {
		span.RecordError(err)
		span.SetStatus(codes.Error, err.Error())
	}
	span.End()
}
