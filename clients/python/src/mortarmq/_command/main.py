"""The commands `worker` and `sync`."""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import os
import re
import signal
import sys
from collections.abc import Callable, Sequence
from functools import partial

from .._app import registry_of
from .._async import AsyncQueue
from .._durations import seconds
from .._errors import MortarMQError, NotFoundError, UnavailableError
from .._info import QueueInfo
from .._loop import Post, log, wait_for_courier
from .._registry import Registry
from .._worker.slots import Slots
from .._worker.worker import Worker, WorkerOptions
from .reload import restart, wait_for_change
from .supervisor import Plan, Supervisor
from .target import CommandError, load_app, set_up_logging

_INTERRUPTED = 130
_END_POLL_SECONDS = 0.1


def _count(text: str) -> int:
    if not text.isdecimal() or int(text) < 1:
        raise argparse.ArgumentTypeError(f"expected a whole number from 1, not {text!r}")
    return int(text)


def _size(text: str) -> int:
    # A bare number is refused, because other tools read it as bytes, KiB or MiB.
    match = re.fullmatch(r"(\d+(?:\.\d+)?) ?([kmg])(i?)b?", text.lower())
    if not match or not float(match[1]):
        raise argparse.ArgumentTypeError(f"expected a size such as 500MiB or 2GB, not {text!r}")
    return int(float(match[1]) * (1024 if match[3] else 1000) ** " kmg".index(match[2]))


def _seconds(text: str) -> float:
    try:
        return seconds(float(text) if text.replace(".", "").isdecimal() else text)
    except ValueError:
        raise argparse.ArgumentTypeError(f"expected a time such as 30s, not {text!r}") from None


def _names(text: str) -> list[str]:
    names = [name.strip() for name in text.split(",")]
    if not all(names):
        raise argparse.ArgumentTypeError(f"expected names with commas between them, not {text!r}")
    return names


def add_worker_arguments(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("--queues", type=_names, action="extend", metavar="A,B", help="default: all of the app")
    add("--processes", type=_count, default=1, metavar="N", help="that run jobs (default: 1)")
    add(
        "--concurrency",
        type=_count,
        default=1,
        metavar="N",
        help="jobs that each process runs at once, of all queues together (default: 1)",
    )
    add("--max-memory", type=_size, metavar="SIZE", help="replace a process above it, as 500MiB")
    add("--max-jobs", type=_count, metavar="N", help="replace a process after so many jobs")
    add(
        "--grace",
        type=_seconds,
        default=30,
        metavar="TIME",
        help="how long running jobs get at a stop (default: 30s)",
    )
    add(
        "--lease",
        type=_seconds,
        metavar="TIME",
        help="how long a dead worker keeps its jobs (default: the queue's)",
    )
    add("--name", help="the name that operators see (default: host and process id)")
    add("--log-level", type=str.lower, choices=("debug", "info", "warning", "error"))
    add = parser.add_mutually_exclusive_group().add_argument
    add("--reload", action="store_true", help="restart when the source changes, for development")
    add("--until-end", action="store_true", help="exit when the queues have no job left")


class _SupervisedWorker(Worker):
    """A worker with a supervisor as its runner. A flag may give it a goal, at which it stops."""

    def __init__(
        self, app: Registry, target: str, names: list[str], args: argparse.Namespace
    ) -> None:
        slots = args.processes * args.concurrency
        options = WorkerOptions(
            concurrency=slots, grace=args.grace, lease=args.lease, name=args.name
        )
        self._watched = [AsyncQueue(app.client, name) for name in names]
        super().__init__(app.connection, names, app.route, options, partial(app.prepare, names))
        self._plan = Plan(
            target, args.processes, args.concurrency, args.max_jobs, args.max_memory, args.log_level
        )
        self._args = args
        self.reached_goal = False

    def _make_runner(self, home: Post, slots: Slots) -> Supervisor:
        self._supervisor = Supervisor(self._plan, slots)
        return self._supervisor

    async def _run(self, home: Post) -> None:
        if not self._args.reload and not self._args.until_end:
            return await super()._run(home)
        goal = asyncio.create_task(self._stop_at_goal())
        await super()._run(home)
        if not goal.cancel():
            goal.result()

    async def _stop_at_goal(self) -> None:
        try:
            await (
                wait_for_change(self._plan.target) if self._args.reload else self._wait_for_end()
            )
            self.reached_goal = not self._stopped
        finally:
            super().stop()

    def stop(self, *, now: bool = False) -> None:
        if self._args.reload:
            self.reached_goal = False  # Ctrl-C during a reload means exit
        super().stop(now=now)

    async def _wait_for_end(self) -> None:
        # A job may publish to a queue that was just found empty. So it takes two
        # rounds, between which no job has started.
        empty_at = None
        while True:
            await asyncio.sleep(_END_POLL_SECONDS)
            starts, empty = self._supervisor.starts, False
            with contextlib.suppress(NotFoundError, UnavailableError):  # the leases see to those
                infos = [await queue.info() for queue in self._watched]
                empty = self._supervisor.has_worked and all(map(_is_empty, infos))
            if empty and empty_at == self._supervisor.starts:
                return
            empty_at = starts if empty else None


def _is_empty(queue: QueueInfo) -> bool:
    return not (queue.ready or queue.in_flight or queue.delayed or queue.blocked or queue.paused)


def _work(target: str, args: argparse.Namespace) -> int:
    if os.name != "posix":
        raise CommandError("the worker command needs Linux or macOS; here, call app.work()")
    stopped = _INTERRUPTED if args.until_end else 0
    # Until the worker has its own handler. Without one, PID 1 would ignore the signal.
    with contextlib.suppress(ValueError):  # this is not the main thread
        signal.signal(signal.SIGTERM, lambda *_: sys.exit(stopped))
    app = registry_of(load_app(target))
    set_up_logging(args.log_level)

    known = app.queues()
    names = list(dict.fromkeys(args.queues or known))
    if not app.routes:
        raise CommandError(f"{target} has no tasks: import the modules that define them")
    for name in names:
        if name not in known:  # no error, because a publish can choose any queue
            log.warning("no task has the queue %r; they have %s", name, ", ".join(known))
    worker = _SupervisedWorker(app, target, names, args)
    text = "working on %s with --processes %d --concurrency %d"
    log.info(text, ", ".join(names), args.processes, args.concurrency)
    worker.run()
    if worker.reached_goal and args.reload:
        restart()
    return 0 if worker.reached_goal else stopped


def _sync(target: str, args: argparse.Namespace) -> int:
    for line in load_app(target).sync(prune=args.prune):
        print(line)
    return 0


def _run(command: Callable[..., int], target: str, args: argparse.Namespace) -> int:
    try:
        return command(target, args)
    except (CommandError, MortarMQError, ValueError) as error:
        wait_for_courier()
        print(f"mortarmq: {error}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        return _INTERRUPTED


def run_worker(target: str, args: argparse.Namespace) -> int:
    """Work for the App at "module:attribute", and return the exit status."""
    return _run(_work, target, args)


def main(argv: Sequence[str] | None = None) -> int:
    about = "The App says where the broker is, by default at MORTARMQ_URL."
    parser = argparse.ArgumentParser(prog="python -m mortarmq", description=about)
    commands = parser.add_subparsers(dest="command", required=True)

    def add_command(name: str, text: str) -> argparse.ArgumentParser:
        command = commands.add_parser(name, help=text, description=text, allow_abbrev=False)
        command.add_argument("target", metavar="MODULE:APP", help="such as shop.tasks:app")
        return command

    add_worker_arguments(add_command("worker", "run an app's tasks in supervised processes"))
    sync = add_command("sync", "overwrite the settings and schedules that an app declares")
    sync.add_argument(
        "--prune", action="store_true", help="remove those schedules that it has dropped"
    )
    args = parser.parse_args(argv)
    return _run(_work if args.command == "worker" else _sync, args.target, args)
