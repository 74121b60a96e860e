"""Tells from its source whether importing a module can declare something. In doubt, it can.

A module needs the app in order to declare. So it declares nothing unless the code that runs during
its import uses a name whose imports lead to this library.
"""

from __future__ import annotations

import ast
import functools
import importlib.util
import pkgutil
import sys
from collections.abc import Callable, Iterator
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Any

# These names count wherever they come from, since an app may also be handed to a module.
_DECLARING_NAMES = {
    "task",
    "shared_task",
    "subscriber",
    "__import__",
    "__path__",
    "exec",
    "import_string",
}
_IMPORTERS = {"importlib", "pkgutil", "runpy", "__main__"}
_FUNCTIONS = (ast.FunctionDef, ast.AsyncFunctionDef)


def package_of(name: str) -> str:
    return name.partition(".")[0]


def with_parents(name: str) -> list[str]:
    parts = name.split(".")
    return [".".join(parts[: count + 1]) for count in range(len(parts))]


def _find(name: str) -> ModuleSpec | None:
    """Like `importlib.util.find_spec`, which would import the module's packages."""
    parent = name.rpartition(".")[0]
    if name in sys.modules:
        return getattr(sys.modules[name], "__spec__", None)
    if not parent or "__path__" in getattr(sys.modules.get(parent), "__dict__", ()):
        return importlib.util.find_spec(name)
    package = _find(parent)
    finders = map(pkgutil.get_importer, (package and package.submodule_search_locations) or ())
    return next(filter(None, (finder.find_spec(name) for finder in finders if finder)), None)


def _run_by_import(node: ast.AST) -> Iterator[ast.AST]:
    """Yield `node` and all within it, except the bodies of functions, and annotations."""
    yield node
    for field, value in ast.iter_fields(node):
        is_body = field == "body" and isinstance(node, _FUNCTIONS)
        if not (is_body or field in ("annotation", "returns")):
            for part in value if isinstance(value, list) else [value]:
                if isinstance(part, ast.AST):
                    yield from _run_by_import(part)


def _name_in(node: ast.AST) -> str:
    """Return the variable or the telling attribute that `node` reads, or ""."""
    if isinstance(node, ast.Attribute):
        return node.attr if node.attr in _DECLARING_NAMES else ""
    return node.id if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Load) else ""


def _is_from_library(value: Any) -> bool:
    name = value.__name__ if type(value) is ModuleType else type(value).__module__
    return package_of(str(name)) == "mortarmq"


class Sources:
    """Reads the modules of the packages for which `is_own` is true, and imports none."""

    def __init__(self, is_own: Callable[[str], bool]) -> None:
        self._is_own = is_own
        self._tree = functools.cache(self._parse)
        self.declares = functools.cache(self._declares)

    def _declares(self, name: str) -> bool:
        """Report whether the module's own code may declare something while it is imported."""
        if (tree := self._tree(name)) is None:
            return True
        nodes = list(_run_by_import(tree))
        used = {"*", *map(_name_in, nodes)}
        # What is used may be called, so the code of those functions and classes counts too.
        unused = [node for node in nodes if isinstance(node, (*_FUNCTIONS, ast.ClassDef))]
        inner: list[ast.AST] = []
        while called := [node for node in unused if node.name in used]:
            unused = [node for node in unused if node.name not in used]
            inner += [part for node in called for part in ast.walk(node)]
            used.update(map(_name_in, inner))
        sources = [module for bound, module in self._imports(name, nodes) if bound in used]
        sources += [module for _, module in self._imports(name, inner)]
        return bool(used & _DECLARING_NAMES) or self._leads_to_library(sources)

    def imports_declaring(self, name: str) -> bool:
        """Report whether the module imports one that may declare, and that is not loaded yet."""
        names = [name]
        for each in names:  # it grows by the modules that they import
            if self.declares(each):
                return True
            nodes = list(_run_by_import(self._tree(each) or ast.Module()))
            found = {p for _, module in self._imports(each, nodes) for p in with_parents(module)}
            names += [n for n in found - {*names, *sys.modules} if self._is_own(package_of(n))]
        return False

    def _parse(self, name: str) -> ast.Module | None:
        """Return the module's code, which is empty if there is no such module. None is unknown."""
        try:
            spec = _find(name)
            loader: Any = spec and spec.loader
            return ast.parse(loader.get_source(name) if loader else "")
        except Exception:  # it has no source, or an error that its import will report
            return None

    def _imports(self, name: str, nodes: list[ast.AST]) -> Iterator[tuple[str, str]]:
        """Yield each variable that an import among `nodes` binds, with a module behind it."""
        for node in nodes:
            if isinstance(node, ast.Import):
                for alias in node.names:
                    modules = [alias.name] if alias.asname else with_parents(alias.name)
                    yield from ((alias.asname or modules[0], module) for module in modules)
            elif isinstance(node, ast.ImportFrom):
                base = node.module or ""
                if node.level and (spec := _find(name)):
                    package = (spec.parent or "").rsplit(".", node.level - 1)[0]
                    base = f"{package}.{base}".strip(".")
                for alias in node.names:
                    module = f"{base}.{alias.name}"
                    is_module = self._is_own(package_of(base)) and _find(module)
                    yield alias.asname or alias.name, module if is_module else base

    def _leads_to_library(self, modules: list[str]) -> bool:
        for name in modules:  # it grows by the modules that they import
            package = package_of(name)
            if package == "mortarmq" or package in _IMPORTERS:
                return True
            if self._is_own(package):
                if (tree := self._tree(name)) is None:
                    return True
                nodes = list(ast.walk(tree))
                if any(_name_in(node) in _DECLARING_NAMES for node in nodes):
                    return True
                modules += {module for _, module in self._imports(name, nodes)} - {*modules}
            elif package not in sys.stdlib_module_names and package in self._users:
                return True
        return False

    @functools.cached_property
    def _users(self) -> set[str]:
        """The loaded packages that use this library. An installed one may have the app."""
        return {
            package_of(name)
            for name, module in list(sys.modules.items())
            if type(module) is ModuleType and any(map(_is_from_library, [*vars(module).values()]))
        }
