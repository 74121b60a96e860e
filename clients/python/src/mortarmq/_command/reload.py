"""Restarts the worker command when the application's source changes."""

from __future__ import annotations

import asyncio
import contextlib
import os
import site
import sys
import sysconfig
from pathlib import Path

from .._loop import log, on_io_loop
from .process import Family

_POLL_SECONDS = 0.5

# From before the import of the application, which may change both.
_environment = dict(os.environ)
_directory = os.getcwd()


def _source_directories() -> set[Path]:
    """Return the directories of the imported modules, but for installed ones."""
    installed = (sysconfig.get_path("stdlib"), site.getusersitepackages(), *site.getsitepackages())
    files = [
        getattr(module, "__dict__", {}).get("__file__") for module in list(sys.modules.values())
    ]
    return {Path(file).parent for file in files if file and not file.startswith(installed)}


def _stamps(directories: set[Path]) -> dict[Path, int]:
    stamps = {}
    for directory in directories:
        for file in directory.glob("*.py"):
            with contextlib.suppress(OSError):  # an editor is replacing it
                stamps[file] = file.stat().st_mtime_ns
    return stamps


async def _can_import(target: str) -> bool:
    # It answers on its socket, because a supervisor that is PID 1 may reap it first.
    load = f"from mortarmq._command.target import load_or_exit; load_or_exit({target!a})"
    family = Family()
    try:
        with family.start(f"{load}; os.write(fd, b'.')").socket as answer:
            answer.setblocking(False)
            return bool(await asyncio.get_running_loop().sock_recv(answer, 1))
    finally:
        await family.close()


async def wait_for_change(target: str) -> None:
    """Return when the source has changed, and can be imported."""
    directories = _source_directories()
    seen = _stamps(directories)
    while True:
        await asyncio.sleep(_POLL_SECONDS)
        before, seen = seen, _stamps(directories)
        if seen != before:
            if await on_io_loop(_can_import(target)):
                log.warning("reloading: the source has changed")
                return
            log.warning("the old code runs on until the new one can be imported")


def restart() -> None:
    sys.stdout.flush()
    os.chdir(_directory)
    os.execve(sys.executable, [sys.executable, *sys.orig_argv[1:]], _environment)
