"""Restarts the worker command when the application's source changes."""

from __future__ import annotations

import asyncio
import contextlib
import os
import site
import sys
import sysconfig
import time
import traceback
from collections.abc import Iterable
from pathlib import Path
from typing import NoReturn

from .._loop import log, on_io_loop
from .process import Family

_POLL_SECONDS = 0.5

# From before the import of the application, which may change both.
_environment = dict(os.environ)
_directory = os.getcwd()

_started = time.time_ns()


def _own_directories(files: Iterable[str | None]) -> set[Path]:
    """Return the directories of these files, but for installed ones."""
    installed = (sysconfig.get_path("stdlib"), site.getusersitepackages(), *site.getsitepackages())
    return {Path(file).parent for file in files if file and not file.startswith((*installed, "<"))}


def directories_of(error: BaseException | None) -> set[Path]:
    """Return where a failed import may be mended. Python forgets the modules of such an import."""
    frames = traceback.extract_tb(error.__traceback__ if error else None)
    broken = error.filename if isinstance(error, SyntaxError) else None
    return _own_directories([broken, *(frame.filename for frame in frames)])


def _stamps(directories: set[Path]) -> dict[Path, int]:
    """Also look into the packages below, which a task or the next edit may import."""
    stamps = {}
    seen: set[Path] = set()
    left = list(directories)
    while left:
        directory = left.pop().resolve()
        if directory in seen:
            continue
        seen.add(directory)
        with contextlib.suppress(OSError):  # a checkout is removing it
            left += [file.parent for file in directory.glob("*/__init__.py")]
        for file in directory.glob("*.py"):
            with contextlib.suppress(OSError):  # an editor is replacing it
                stamps[file] = file.stat().st_mtime_ns
    return stamps


async def _can_import(target: str) -> bool:
    # It answers on its socket, because a supervisor that is PID 1 may reap it first.
    load = f"from mortarmq._command.target import load_or_exit; load_or_exit({target!a})"
    quiet = "import logging; logging.disable(logging.WARNING)"  # the real import warns again
    family = Family()
    try:
        with family.start(f"{quiet}; {load}; os.write(fd, b'.')").socket as answer:
            answer.setblocking(False)
            return bool(await asyncio.get_running_loop().sock_recv(answer, 1))
    finally:
        await family.close()


async def wait_for_change(
    target: str,
    also: Iterable[Path] = (),
    meanwhile: str = "the old code runs on until the new one can be imported",
) -> None:
    """Return when the source has changed, and can be imported."""
    modules = list(sys.modules.values())
    files = [getattr(module, "__dict__", {}).get("__file__") for module in modules]
    directories = _own_directories(files).union(also)
    seen = _stamps(directories)
    # A file that was saved during the import counts as changed, but not one from the future.
    importing = range(_started, time.time_ns())
    seen = {file: stamp for file, stamp in seen.items() if stamp not in importing}
    while True:
        await asyncio.sleep(_POLL_SECONDS)
        before, seen = seen, _stamps(directories)
        if seen != before:
            if await on_io_loop(_can_import(target)):
                log.warning("reloading: the source has changed")
                return
            log.warning(meanwhile)


def restart() -> NoReturn:
    sys.stdout.flush()
    os.chdir(_directory)
    os.execve(sys.executable, [sys.executable, *sys.orig_argv[1:]], _environment)
