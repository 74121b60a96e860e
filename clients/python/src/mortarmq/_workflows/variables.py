"""Reads from a function's source where it creates, changes and uses one of its variables."""

from __future__ import annotations

import ast
import functools
import inspect
import re
from collections.abc import Iterable, Iterator
from itertools import islice
from types import CodeType, FrameType, FunctionType
from typing import Any, NamedTuple

type _Place = tuple[int, int]  # a line and a column

_DEFS = (ast.FunctionDef, ast.AsyncFunctionDef)
_FUNCTIONS = (*_DEFS, ast.Lambda)
_COMPREHENSIONS = (ast.ListComp, ast.SetComp, ast.DictComp, ast.GeneratorExp)
_LOOPS = (ast.For, ast.AsyncFor, ast.While, *_COMPREHENSIONS)
_NEW = (ast.List, ast.Set, ast.Dict, ast.BinOp, *_COMPREHENSIONS)
_NEW_CALL = re.compile(r"(collections\.)?(list|set|dict|deque|Counter|OrderedDict)\(")
_ADDERS = ("append", "appendleft", "extend", "insert", "add", "update")
_LOG = re.compile(
    r"print|.*log.*\.(debug|info|warning|error|exception|critical|log)", re.IGNORECASE
)


class _Mention(NamedTuple):
    verb: str  # "set", "add", "log" or "read"
    place: _Place
    path: tuple[Any, ...]  # the nodes from the function down to the name
    scope: Any  # the innermost `def`
    statement: Any


def _span(node: Any) -> tuple[_Place, _Place]:
    first = min(each.lineno for each in (node, *getattr(node, "decorator_list", ())))
    return (first, node.col_offset), (node.end_lineno, node.end_col_offset)


def _is_log(node: ast.AST) -> bool:
    match node:
        case ast.Expr(ast.Call(function) | ast.Await(ast.Call(function))):
            return bool(_LOG.fullmatch(ast.unparse(function)))
        case ast.If(_, body, rest) | ast.For(_, _, body, rest):
            return all(map(_is_log, body + rest))
    return False


def _hides(node: Any, name: str) -> bool:
    """Report whether `node` is a scope with a variable `name` of its own."""
    roots = [each.target for each in node.generators] if isinstance(node, _COMPREHENSIONS) else []
    parts = [p for r in ([node] if isinstance(node, _FUNCTIONS) else roots) for p in ast.walk(r)]
    if any(isinstance(each, ast.Nonlocal) and name in each.names for each in parts):
        return False
    stored = (e.id for e in parts if isinstance(e, ast.Name) and isinstance(e.ctx, ast.Store))
    return name in stored or any(isinstance(e, ast.arg) and e.arg == name for e in parts)


def _mention(path: tuple[Any, ...]) -> _Mention:
    scope, statement = ([e for e in path if isinstance(e, kind)][-1] for kind in (_DEFS, ast.stmt))
    last, verb = path[-1], "log" if _is_log(statement) else "read"
    match path[-2]:
        case ast.AugAssign(target) | ast.Subscript(target, _, ast.Store()) if target is last:
            verb = "add"
        case ast.Attribute(_, method) if method in _ADDERS:
            verb = "add"
        case _ if not isinstance(last.ctx, ast.Load):
            verb = "set"  # which happens after its value has been computed
            last = statement if isinstance(statement, ast.Assign | ast.AnnAssign) else last
    return _Mention(verb, _span(last)[1], path, scope, statement)


def _search(path: tuple[Any, ...], name: str) -> Iterator[_Mention]:
    for node in ast.iter_child_nodes(path[-1]):
        if isinstance(node, ast.Name) and node.id == name:
            yield _mention((*path, node))
        elif not _hides(node, name):
            yield from _search((*path, node), name)


@functools.lru_cache(maxsize=1024)
def _mentions(code: CodeType, _file: str, name: str) -> list[_Mention]:
    """Return a variable's mentions. Equal code of another file needs its own entry in the cache."""
    try:
        lines, first = inspect.getsourcelines(code)
        head = "\n" * (first - 2) + "if True:\n" if lines[0][0].isspace() else "\n" * (first - 1)
        nodes = ast.walk(ast.parse(head + "".join(lines)))
        function = next(e for e in nodes if isinstance(e, _DEFS) and e.name == code.co_name)
        return sorted(_search((function,), name), key=lambda each: each.place)
    except Exception:  # it has no source, or its file has been replaced since the import
        return []


def _sees(read: _Mention, keys: list[object]) -> bool:
    """Report whether `read` can see the new `keys` of a dict. It has to name a private one."""
    match read.path[-3:-1]:
        case (_, ast.Subscript(_, ast.Constant(key))) | (
            ast.Call(_, [ast.Constant(key), *_]),
            ast.Attribute(_, "get"),
        ):
            return key in keys
    return not all(type(each) is str and each.startswith("_") for each in keys)


class Variable:
    """A variable of the function `code`. `frames` say where it and its helpers are waiting."""

    def __init__(self, name: str, code: CodeType, frames: Iterable[FrameType]) -> None:
        self.name = name
        self._find = functools.partial(_mentions, code, code.co_filename)
        self._mentions = self._find(name)
        self._calls: dict[int, _Place] = {}  # where the current call ends, by its function's line
        for frame in frames:
            running = frame.f_code
            if running.co_filename == code.co_filename and not running.co_name.startswith("<"):
                _, line, _, column = next(islice(running.co_positions(), frame.f_lasti // 2, None))
                self._calls[running.co_firstlineno] = line or 0, column or 1 << 30

    def is_created(self) -> bool:
        """Report whether the function sets it to a new collection."""
        for each in (each for each in self._mentions if each.verb == "set"):
            value, (parent, target) = getattr(each.statement, "value", None), each.path[-2:]
            if isinstance(parent, ast.Tuple) and isinstance(value, ast.Tuple):
                value = dict(zip(parent.elts, value.elts, strict=False)).get(target)
            if value and (isinstance(value, _NEW) or _NEW_CALL.match(ast.unparse(value))):
                return True
        return False

    def is_changed_by(self, functions: Iterable[FunctionType]) -> bool:
        lines = {each.__code__.co_firstlineno for each in functions}
        nodes = (n for e in self._mentions if e.verb in ("set", "add") for n in e.path[1:])
        return any(isinstance(each, _FUNCTIONS) and _span(each)[0][0] in lines for each in nodes)

    def is_added_to(self) -> bool:
        return any(each.verb == "add" for each in self._mentions)

    def is_set_on_demand(self) -> bool:
        """Report whether each inner function that sets it looks at it first."""
        first = {each.scope: each.verb for each in reversed(self._mentions)}
        setters = (e.scope for e in self._mentions if e.verb == "set" and e.scope is not e.path[0])
        return all(first[each] == "read" for each in setters)

    def is_used(self, keys: list[object] | None = None) -> bool:
        """Report whether code that is still to run reads it, or names a function that does."""
        reads = [e for e in self._mentions if e.verb == "read" and (not keys or _sees(e, keys))]
        followed = set()
        for each in reads:  # it grows by the mentions of those functions
            if each.scope is not each.path[0] and each.scope.name not in followed:
                followed.add(each.scope.name)
                reads += [e for e in self._find(each.scope.name) if e.verb == "read"]
        return any(map(self._is_ahead, reads))

    def _is_ahead(self, read: _Mention) -> bool:
        """Report whether `read` follows the call, or shares its loop, and sees the same value."""
        if not (call := self._calls.get(_span(read.scope)[0][0])):
            return False
        sets = []  # the assignments that surely run, if both the call and the read do
        for each in self._mentions:
            if each.verb == "set" and _span(each.scope) == _span(read.scope):
                begin, end = _span(each.path[each.path.index(each.statement) - 1])
                sets += [each.place] * (begin < call <= end or begin < read.place <= end)
        if read.place > call:
            return not any(call <= each < read.place for each in sets)
        return any(
            begin < call <= end
            and not any(begin < e < read.place or call <= e <= end for e in sets)
            for begin, end in (_span(each) for each in read.path if isinstance(each, _LOOPS))
        )
