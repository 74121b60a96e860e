"""What the library must know of the program that it runs in: forks, gevent, logs and exits."""

from __future__ import annotations

import atexit
import importlib
import logging
import os
import sys
import threading
from collections.abc import Callable
from concurrent.futures import Future
from dataclasses import dataclass
from functools import cached_property
from typing import TYPE_CHECKING, Any, Generic, TypeVar, cast

T = TypeVar("T")

_forks = 0


def _count_fork() -> None:
    global _forks
    _forks += 1


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_count_fork)


class PerProcess(Generic[T]):
    """A value that each process makes for itself, at its first use.

    It takes no lock, which a fork could copy while it is held. So threads that
    race may each call `make`, but they all get the same value.
    """

    def __init__(self, make: Callable[[], T]) -> None:
        self._make = make
        self._values: dict[tuple[int, int], T] = {}

    def get(self) -> T:
        # uWSGI forks without running hooks, and a process id alone may be used again.
        process = (os.getpid(), _forks)
        value = self._values.get(process)
        return self._values.setdefault(process, self._make()) if value is None else value


def forks_unsafely() -> bool:
    """Report whether this is uWSGI's master.

    Its children inherit the GIL as it is. They hang if another thread has held
    it or asked for it at the fork, so ours must sleep between calls.
    """
    uwsgi: Any = sys.modules.get("uwsgi")
    if not hasattr(uwsgi, "worker_id"):
        return False
    return uwsgi.worker_id() == 0 and uwsgi.masterpid() in (0, os.getpid())


def is_green() -> bool:
    """Report whether gevent has turned threads into greenlets. It may do so after a fork."""
    monkey = sys.modules.get("gevent.monkey")
    return monkey is not None and monkey.is_module_patched("threading")


def unpatched(module: str, name: str) -> Any:
    """Return a function of the standard library, and not gevent's replacement."""
    if monkey := sys.modules.get("gevent.monkey"):
        return monkey.get_original(module, name)
    return getattr(importlib.import_module(module), name)


def start_thread(name: str, run: Callable[[], object]) -> None:
    """Start a daemon thread of the operating system, also under gevent.

    An event loop in a greenlet would seem to run in all other greenlets, and
    Django refuses to use its database beside one.
    """
    if not is_green():
        threading.Thread(target=run, name=name, daemon=True).start()
        return

    def run_with_hub() -> None:
        try:
            run()
        finally:
            sys.modules["gevent"].get_hub().destroy(destroy_loop=True)

    unpatched("_thread", "start_new_thread")(run_with_hub, ())


@dataclass(frozen=True)
class Hub:
    """gevent's scheduler of one thread. Only its own greenlets may wake each other."""

    hub: Any

    def __call__(self, call: Callable[..., object], *args: object) -> None:
        """Call a function in a new greenlet, from any thread."""
        if loop := self.hub.loop:  # or else its thread has ended
            loop.run_callback_threadsafe(sys.modules["gevent"].spawn, call, *args)

    def expect(self, future: Future[Any]) -> None:
        """Keep gevent from taking the wait for another thread for a deadlock."""
        timer = self.hub.loop.timer(3600, 3600)
        timer.start(lambda: None)
        future.add_done_callback(lambda _: timer.close())


def current_hub() -> Hub | None:
    return Hub(sys.modules["gevent"].get_hub()) if is_green() else None


def lasting_logger(name: str) -> logging.Logger:
    """Return a logger that `disable_existing_loggers` spares.

    That is the default of dictConfig and fileConfig, which may run at any time, even in a job.
    It would hide every failure. The application can still set a level, or `disabled` itself.
    """

    def set_disabled(logger: logging.Logger, disabled: bool) -> None:
        if sys._getframe(1).f_globals.get("__name__") != "logging.config":  # noqa: SLF001
            vars(logger)["disabled"] = disabled

    logger = logging.getLogger(name)
    switch = property(lambda logger: vars(logger).get("disabled", False), set_disabled)
    # The application may have chosen the class of all loggers.
    logger.__class__ = type(type(logger).__name__, (type(logger),), {"disabled": switch})
    return logger


def at_exit(call: Callable[[], None]) -> None:
    """Call a function, perhaps more than once, when this process exits normally."""
    atexit.register(call)
    # A child of multiprocessing skips atexit, and has finalizers of its own.
    if util := sys.modules.get("multiprocessing.util"):

        def finalize(_: object) -> None:
            util.Finalize(None, call, exitpriority=0)

        finalize(None)
        # A child drops its finalizers after it has imported the main module.
        util.register_after_fork(call, finalize)
    # A child of Celery skips both.
    if signals := sys.modules.get("celery.signals"):
        signals.worker_process_shutdown.connect(lambda **_: call(), weak=False)


class _ImplicitDaemon(int):
    """A true value for `Thread.daemon`, which new threads inherit."""


#: Handlers run on daemon threads. This tells the threads that have only inherited that from those
#: which their author has declared safe to kill.
IMPLICIT_DAEMON = cast(bool, _ImplicitDaemon(True))


class lazy(cached_property[T]):
    """Before Python 3.12, all instances of a `cached_property` queue up at one lock."""

    if not TYPE_CHECKING:

        def __get__(self, instance: object, owner: type | None = None) -> object:
            if instance is None:
                return self
            return vars(instance).setdefault(self.attrname, self.func(instance))  # threads may race
