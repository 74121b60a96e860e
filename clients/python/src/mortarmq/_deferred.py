"""Imports the application's modules that `lazy import` has put off, since they may define tasks."""

from __future__ import annotations

import functools
import importlib
import importlib.util
import sys
import sysconfig
from collections.abc import Iterable
from itertools import islice
from pathlib import PurePath
lazy from importlib.metadata import packages_distributions

from ._declaring import Sources, package_of, with_parents

_ADVICE = (
    "The application's lazy import of {} is loaded now, because it may define tasks. "
    "To keep a module out of a worker, import it inside the function that uses it."
)


def import_deferred(known: Iterable[str]) -> None:
    """Import the application's own lazy modules that may declare something, and theirs in turn.

    `known` are modules of the application. A filter that made the imports eager would break the
    cycles that lazy imports allow, and would come too late for a program that starts its worker.
    """
    own = {package_of(name) for name in known} - {"mortarmq"}
    # This reads the records of all that is installed, so it is called only if it is needed.
    distributions = functools.cache(lambda: packages_distributions())
    is_installed_app = any(map(_is_installed, own - sys.stdlib_module_names))

    @functools.cache
    def is_own(package: str) -> bool:
        """Report whether `package` is not installed, or was installed along with the app."""
        if package == "mortarmq" or package in sys.stdlib_module_names:
            return False
        if package in own or _is_installed(package) is False:
            return True
        sources = distributions() if is_installed_app else {}
        return any(set(sources.get(each, ())) & set(sources.get(package, ())) for each in own)

    sources, tried = Sources(is_own), set[str]()
    while True:
        lazy = {each for name in list(sys.lazy_modules) for each in with_parents(name)}
        names = sorted(n for n in lazy - tried - sys.modules.keys() if is_own(package_of(n)))
        # Those that declare come first, so that a module that merely imports them can stay lazy.
        chosen = [*filter(sources.declares, names)]
        chosen = chosen or [*islice(filter(sources.imports_declaring, names), 1)]
        if not chosen:
            return
        tried.update(chosen)
        for name in chosen:
            try:
                _import(name)
            except Exception as error:
                raise ImportError(_ADVICE.format(name), name=name) from error


def _is_installed(package: str) -> bool | None:
    """Report whether Python or an installer has supplied `package`. Return None without a file."""
    try:
        spec = importlib.util.find_spec(package)
    except ImportError, ValueError:
        return None
    if not spec:
        return None
    files = [spec.origin] if spec.has_location else spec.submodule_search_locations or ()
    paths = [PurePath(file) for file in files if file]
    stdlib = sysconfig.get_path("stdlib")
    found = [
        path.is_relative_to(stdlib) or bool({"site-packages", "dist-packages"} & {*path.parts})
        for path in paths
    ]
    return all(found) if found else None


def _import(name: str) -> None:
    """Import `name` if it is a module. After `lazy from a import b`, "a.b" may be any object."""
    if name in sys.modules:
        return
    parent, _, last = name.rpartition(".")
    names: dict[str, object] = {}
    if parent:
        _import(parent)
        names = getattr(sys.modules.get(parent), "__dict__", {})
        if "__path__" not in names or not importlib.util.find_spec(name):
            return
    # An import binds the module in its package, which would undo `lazy from .send import send`.
    bound = {last: names[last]} if last in names else {}
    importlib.import_module(name)
    names.update(bound)
