"""What wraps publishes and runs: the application's middleware, and OpenTelemetry's spans."""

from __future__ import annotations

import inspect
import sys
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from typing import Any, Generic, TypeVar

from .call import Call

T = TypeVar("T")

_NOTHING = nullcontext()


class Chain(Generic[T]):
    """Context managers, the first outermost. So one middleware serves threads and coroutines."""

    def __init__(self, span: Callable[[T], AbstractContextManager[object]]) -> None:
        self._span = span
        self._links: list[Callable[[T], AbstractContextManager[object]]] = []

    def add(self, middleware: Callable[[T], Iterator[None]]) -> None:
        if not inspect.isgeneratorfunction(middleware):
            raise TypeError(f"middleware is a plain function that yields once, not {middleware!r}")
        self._links.append(contextmanager(middleware))

    def enter(self, subject: T) -> AbstractContextManager[object]:
        links = [self._span, *self._links] if _is_tracing() else self._links
        if not links:
            return _NOTHING
        with ExitStack() as stack:
            for link in links:
                stack.enter_context(link(subject))
            return stack.pop_all()
        raise RuntimeError("middleware has failed, and other middleware hid the error")


def _is_tracing() -> bool:
    # Many packages bring OpenTelemetry's API along. Until a provider is set, spans only cost time.
    trace: Any = sys.modules.get("opentelemetry.trace")
    if not hasattr(trace, "get_tracer_provider"):  # also while another thread imports it
        return False
    return not isinstance(trace.get_tracer_provider(), trace.ProxyTracerProvider)


def open_span(operation: str, kind: str, queue: str, task: str) -> AbstractContextManager[Any]:
    from opentelemetry import trace

    return trace.get_tracer("mortarmq").start_as_current_span(
        f"{operation} {queue}",
        kind=trace.SpanKind[kind],
        attributes={
            "messaging.system": "mortarmq",
            "messaging.destination.name": queue,
            "messaging.operation.type": operation,
            "messaging.operation.name": operation,
            "mortarmq.task": task,
        },
    )


@contextmanager
def send_span(call: Call) -> Iterator[None]:
    from opentelemetry import propagate

    with open_span("send", "PRODUCER", call.queue, call.task) as span:
        if "traceparent" not in call.headers:
            propagate.inject(call.headers)
        yield
        if call.id:
            span.set_attribute("messaging.message.id", call.id)
