package task

import (
	"context"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"

	"github.com/mortarmq/mortarmq/client"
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
// child of that of its publish.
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
		err := next(ctx, d)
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
