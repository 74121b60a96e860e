// OpenTelemetry and Sentry, as middleware. Each keeps its state in a global that all its
// copies share. Reading that needs no dependency, and also works in a bundle.
import type {
  Attributes,
  ContextManager,
  Span,
  TextMapGetter,
  TextMapPropagator,
  TextMapSetter,
  TracerProvider,
} from "@opentelemetry/api";
import { decisiveOf, Decline, Reject } from "../common/control.js";
import { isError } from "../common/log.js";
import type { Job } from "../worker/job.js";
import { NoRoom } from "../workflows/workflow.js";
import type { Middleware } from "./task.js";

interface OpenTelemetry {
  trace: TracerProvider;
  context: ContextManager;
  propagation?: TextMapPropagator;
}

interface SentryScope {
  setTags(tags: Record<string, string>): void;
  captureException(error: unknown): void;
  getClient(): { flush(timeoutMillis: number): PromiseLike<boolean> } | undefined;
}

interface Sentry {
  withIsolationScope<T>(run: (scope: SentryScope) => T): T;
  getCurrentScope(): SentryScope;
}

const openTelemetryKey = Symbol.for("opentelemetry.js.api.1");
const globals = globalThis as {
  [openTelemetryKey]?: OpenTelemetry;
  __SENTRY__?: { version: string } & Record<string, { acs?: Sentry }>;
};
const findSentry = (): Sentry | undefined => globals.__SENTRY__?.[globals.__SENTRY__.version]?.acs;

const spanKinds = { producer: 3, consumer: 4 };
const statusError = 2;
const headerAccess: TextMapGetter<Record<string, string>> & TextMapSetter<Record<string, string>> =
  {
    keys: Object.keys,
    get: (headers, name) => headers[name],
    set: (headers, name, value) => (headers[name] = value),
  };

/** Puts the middleware of the SDKs that the program has started around its own. */
export function withTelemetry(middleware: Middleware[]): Middleware[] {
  const api = globals[openTelemetryKey];
  const inner = findSentry() ? [reporting, ...middleware] : middleware;
  return api?.trace && api.context ? [tracing, ...inner] : inner;
}

/** Sends what the SDKs have buffered, before the process exits. */
export async function flushTelemetry(): Promise<void> {
  const proxy = globals[openTelemetryKey]?.trace as
    { getDelegate?(): { forceFlush?(): Promise<void> } } | undefined;
  await Promise.allSettled([
    proxy?.getDelegate?.().forceFlush?.(),
    findSentry()?.getCurrentScope().getClient()?.flush(2000),
  ]);
}

const tracing: Middleware = {
  publish({ task, options: { queue, headers } }, next) {
    const { trace, context, propagation } = globals[openTelemetryKey]!;
    const options = { kind: spanKinds.producer, attributes: attributesOf("send", queue, task) };
    // A caller's own traceparent names the parent.
    const parent =
      (headers.traceparent && propagation?.extract(context.active(), headers, headerAccess)) ||
      context.active();
    return trace.getTracer("mortarmq").startActiveSpan(`send ${queue}`, options, parent, (span) =>
      endAfter(span, async () => {
        propagation?.inject(context.active(), headers, headerAccess);
        const job = await next();
        if (job.id) span.setAttribute("messaging.message.id", job.id);
        return job;
      }),
    );
  },

  run(job, next) {
    const { trace, context, propagation } = globals[openTelemetryKey]!;
    const parent =
      propagation?.extract(context.active(), job.headers, headerAccess) ?? context.active();
    const attributes = {
      ...attributesOf("process", job.queue, job.task),
      "messaging.message.id": job.id,
    };
    // A job without a trace does not belong to the span in which the worker was started.
    const options = { kind: spanKinds.consumer, attributes, root: parent === context.active() };
    return trace
      .getTracer("mortarmq")
      .startActiveSpan(`process ${job.queue}`, options, parent, (span) => endAfter(span, next));
  },
};

function attributesOf(operation: string, queue: string, task: string): Attributes {
  return {
    "messaging.system": "mortarmq",
    "messaging.destination.name": queue,
    "messaging.operation.type": operation,
    "messaging.operation.name": operation,
    "mortarmq.task": task,
  };
}

async function endAfter<T>(span: Span, run: () => Promise<T>): Promise<T> {
  try {
    return await run();
  } catch (error) {
    if (isError(error)) span.recordException(error);
    span.setAttribute("error.type", isError(error) ? error.name : "_OTHER");
    span.setStatus({ code: statusError, message: isError(error) ? error.message : undefined });
    throw error;
  } finally {
    span.end();
  }
}

const reporting: Middleware = {
  run: (job, next) =>
    inSentryScope(job, async (sentry) => {
      try {
        return await next();
      } catch (error) {
        const decisive = decisiveOf(error);
        const goesBack =
          decisive instanceof Decline ||
          error instanceof NoRoom ||
          (job.signal.aborted && job.signal.reason.code !== "TIMEOUT");
        if (!goesBack && (job.isLastAttempt || decisive instanceof Reject)) {
          sentry.getCurrentScope().captureException(error);
        }
        throw error;
      }
    })!,
};

/** Reports the last failure of a job whose own process could not. */
export function reportFailure(job: Pick<Job, "id" | "task" | "queue">, error: Error): void {
  inSentryScope(job, (sentry) => sentry.getCurrentScope().captureException(error));
}

function inSentryScope<T>(
  job: Pick<Job, "id" | "task" | "queue">,
  run: (sentry: Sentry) => T,
): T | undefined {
  const sentry = findSentry();
  return sentry?.withIsolationScope((scope) => {
    scope.setTags({
      "mortarmq.task": job.task,
      "mortarmq.queue": job.queue,
      "mortarmq.job": job.id,
    });
    return run(sentry);
  });
}
