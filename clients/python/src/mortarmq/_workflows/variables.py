"""Reads from a function's source where it creates, changes and uses one of its variables."""

from __future__ import annotations

import ast
import functools
import inspect
import re
from collections.abc import Collection, Iterable, Iterator
from itertools import islice
from types import CodeType, FrameType, FunctionType
from typing import Any, NamedTuple, is_typeddict

type _Place = tuple[int, int]  # a line and a column

_DEFS = (ast.FunctionDef, ast.AsyncFunctionDef)
_FUNCTIONS = (*_DEFS, ast.Lambda)
_COMPREHENSIONS = (ast.ListComp, ast.SetComp, ast.DictComp, ast.GeneratorExp)
_LOOPS = (ast.For, ast.AsyncFor, ast.While, *_COMPREHENSIONS)
_NEW = (ast.List, ast.Set, ast.Dict, ast.BinOp, *_COMPREHENSIONS)
_NEW_CALL = re.compile(r"(collections\.)?(list|set|dict|deque|Counter|OrderedDict)(\[.*\])?\(")
_ADDERS = ("append", "appendleft", "extend", "insert", "add", "update")
_LOG = re.compile(
    r"print|debug|info|warning|.*log.*\.(debug|info|warning|error|exception|critical|log)",
    re.IGNORECASE,
)
_WHOLE = object()  # in place of a key: the whole value, or a part that the text does not name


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


def _is_count(statement: ast.stmt, name: ast.Name) -> bool:
    """Report whether `name` begins the value of `it[k] = it[k] + ...`, which equals `+=`."""
    match statement:
        case ast.Assign(
            [ast.Subscript(ast.Name(owner)) | ast.Attribute(ast.Name(owner)) as target],
            ast.BinOp(left),
        ) if owner == name.id and _span(left)[0] == _span(name)[0]:
            get = isinstance(target, ast.Subscript) and f"{owner}.get({ast.unparse(target.slice)},"
            return ast.unparse(left).startswith(get or ()) or ast.unparse(left) == ast.unparse(
                target
            )
    return False


def _mention(path: tuple[Any, ...]) -> _Mention:
    scope, statement = ([e for e in path if isinstance(e, kind)][-1] for kind in (_DEFS, ast.stmt))
    last, verb = path[-1], "log" if _is_log(statement) else "read"
    match path[-2]:
        case ast.AugAssign(target) | ast.Subscript(target, _, ast.Store()) if target is last:
            verb = "add"
        case ast.Attribute(_, method, use) if method in _ADDERS or isinstance(use, ast.Store):
            verb = "add"
        case _ if _is_count(statement, last):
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


def _key(mention: _Mention, value: object) -> object:
    """Return the key of a dict, or the attribute of another `value`, that `mention` names."""
    match mention.path[-3:-1]:
        case (_, ast.Attribute(_, name)) if not isinstance(value, dict):
            return name
        case (_, ast.Subscript(_, ast.Constant(key))) | (
            ast.Call(_, [ast.Constant(key), *_]),
            ast.Attribute(_, "get"),
        ) if isinstance(value, dict):
            return key
    return _WHOLE


def _is_private(key: object) -> bool:
    return type(key) is str and key.startswith("_")


def _assigned(mentions: Iterable[_Mention], value: object) -> set[object]:
    """Return the keys that `mentions` assign. Only a dict has keys that are not named."""
    keys = {_key(each, value) for each in mentions if each.verb == "add"}
    return keys if isinstance(value, dict) else keys - {_WHOLE}


def assigns_to_parameter(
    function: FunctionType, value: object, keys: list[object], must_name: bool
) -> list[object]:
    """Return those `keys` of `value` that `function` assigns through any of its parameters."""
    code = function.__code__
    names = code.co_varnames[: code.co_argcount + code.co_kwonlyargcount]
    found = _assigned((e for n in names for e in _mentions(code, code.co_filename, n)), value)
    return [each for each in keys if each in found or (_WHOLE in found and not must_name)]


def _precedes(first: _Mention, read: _Mention) -> bool:
    """Report whether `first` has always run before `read`, in the same function."""
    parent = first.path[first.path.index(first.statement) - 1]
    blocks = (b for _, b in ast.iter_fields(parent) if type(b) is list and first.statement in b)
    later = (e for block in blocks for e in block[block.index(first.statement) + 1 :])
    is_later = any(begin < read.place <= end for begin, end in map(_span, later))
    return is_later and _span(first.scope) == _span(read.scope)


class Variable:
    """A variable of `owner` that holds `value`. `frames` say where the handler is waiting."""

    def __init__(
        self, name: str, value: object, owner: FrameType, frames: Iterable[FrameType]
    ) -> None:
        self.name, self._value, self._owner, code = name, value, owner, owner.f_code
        self._find = functools.partial(_mentions, code, code.co_filename)
        self._mentions = self._find(name)
        self._calls: dict[int, _Place] = {}  # where the current call ends, by its function's line
        for frame in frames:
            running = frame.f_code
            if running.co_filename == code.co_filename and not running.co_name.startswith("<"):
                _, line, _, column = next(islice(running.co_positions(), frame.f_lasti // 2, None))
                self._calls[running.co_firstlineno] = line or 0, column or 1 << 30

    def _resolve(self, node: ast.expr) -> object:
        name = getattr(node, "id", "")
        return self._owner.f_locals.get(name, self._owner.f_globals.get(name))

    def _sources(self) -> Iterator[ast.expr]:
        """Yield the expressions that the function sets it to."""
        for each in (each for each in self._mentions if each.verb == "set"):
            value, (parent, target) = getattr(each.statement, "value", None), each.path[-2:]
            if isinstance(parent, ast.NamedExpr):
                value = parent.value
            elif isinstance(parent, ast.Tuple) and isinstance(value, ast.Tuple):
                value = dict(zip(parent.elts, value.elts, strict=False)).get(target)
            if value:
                yield value

    def is_created(self) -> bool:
        """Report whether the function sets it to a new collection."""
        return any(isinstance(e, _NEW) or _NEW_CALL.match(ast.unparse(e)) for e in self._sources())

    def is_built(self) -> bool:
        """Report whether the function builds each value of it, and so never loads one."""
        sources = [each for each in self._sources() if not isinstance(each, ast.Constant)]
        return bool(sources) and all(map(self._builds, sources))

    def _builds(self, source: ast.expr) -> bool:
        """Report whether `source` is a display or a call of the class, other than a plain copy."""
        match source:
            case ast.Dict([None]) | ast.Call(ast.Name("dict"), [_], []):
                return False
            case ast.Call(_, [ast.Starred()], []) | ast.Call(_, [], [ast.keyword(None)]):
                return False
            case ast.Call(ast.Name(name) | ast.Attribute(_, name) as maker):
                return name == type(self._value).__name__ or is_typeddict(self._resolve(maker))
        return isinstance(source, ast.Dict | ast.DictComp)

    def _changes_by(self, functions: Iterable[FunctionType]) -> Iterator[_Mention]:
        lines = {each.__code__.co_firstlineno for each in functions}
        for each in (each for each in self._mentions if each.verb in ("set", "add")):
            if any(isinstance(n, _FUNCTIONS) and _span(n)[0][0] in lines for n in each.path[1:]):
                yield each

    def is_changed_by(self, functions: Iterable[FunctionType]) -> bool:
        return any(self._changes_by(functions))

    def assigned_by(self, functions: Iterable[FunctionType], keys: list[object]) -> list[object]:
        """Return those `keys` that the inner `functions` assign."""
        found = _assigned(self._changes_by(functions), self._value)
        return [each for each in keys if each in found or _WHOLE in found]

    def is_added_to(self) -> bool:
        return any(each.verb == "add" for each in self._mentions)

    def is_set_on_demand(self) -> bool:
        """Report whether each inner function that sets it looks at it first."""
        first = {each.scope: each.verb for each in reversed(self._mentions)}
        setters = (e.scope for e in self._mentions if e.verb == "set" and e.scope is not e.path[0])
        return all(first[each] == "read" for each in setters)

    def is_used(
        self, keys: Collection[object] | None = None, result: object = None, must_name: bool = False
    ) -> bool:
        """Report whether code that is still to run reads it, or else one of its `keys`."""
        if keys is None:
            return self._is_read(_WHOLE, self._live(self._mentions, _WHOLE))
        if type(result) is dict and any(map(self._merges_the_call, self._mentions)):
            keys = [each for each in keys if type(each) is not str or each not in result]
        given = {each: self._parameter(each) for each in self._mentions if each.verb == "read"}
        texts = (self._mentions, *given.values())
        named = {_key(each, self._value) for text in texts for each in text}
        # One key stands for all that the text does not name.
        for key in {(k,) if k in named else _is_private(k): k for k in keys}.values():
            visible = (key,) if must_name or _is_private(key) else (key, _WHOLE)
            reads = [
                read
                for read in self._live(self._mentions, key)
                for each in (self._live(given[read], key) if given[read] else [read])
                if _key(each, self._value) in visible
            ]
            if self._is_read(key, reads):
                return True
        return False

    def _merges_the_call(self, mention: _Mention) -> bool:
        """Report whether `mention` is `it.update(step(...))` for the current step."""
        match mention.path[-3:-1]:
            case ast.Call(_, [argument]), ast.Attribute(_, "update"):
                return _span(argument)[1] == self._calls.get(_span(mention.scope)[0][0])
        return False

    def _parameter(self, read: _Mention) -> list[_Mention]:
        """Return the mentions of its parameter in `function(it)` or `step(name, function, it)`."""
        call = read.path[-2]
        if isinstance(call, ast.Call) and read.path[-1] in call.args:
            before = [call.func, *call.args[: call.args.index(read.path[-1])]]
            for n, each in enumerate(map(self._resolve, reversed(before))):
                if type(each) is FunctionType:
                    code = each.__code__
                    name = code.co_varnames[n] if n < code.co_argcount else ""
                    return _mentions(code, code.co_filename, name)
        return []

    def _sets(self, mentions: list[_Mention], key: object) -> Iterator[_Mention]:
        """Yield the mentions that replace the whole value, or its `key`, with a new one."""
        for each in mentions:
            is_target = each.path[-2] in getattr(each.statement, "targets", ())
            if each.verb == "set":
                yield each
            elif is_target and key is not _WHOLE and _key(each, self._value) == key:
                others = (e for e in mentions if e.statement is each.statement and e is not each)
                if not any(e.verb == "add" for e in others):
                    yield each._replace(place=_span(each.statement)[1])

    def _live(self, mentions: list[_Mention], key: object) -> list[_Mention]:
        """Return the reads, except where a function that is not running sets the value first."""
        sets = [e for e in self._sets(mentions, key) if _span(e.scope)[0][0] not in self._calls]
        setters = {e.scope.name for e in sets if e.statement in e.scope.body}
        calls = (e for n in setters for e in self._find(n) if isinstance(e.path[-2], ast.Call))
        sets += [e for e in calls if e.scope is not e.path[0] and e.path[-2].func is e.path[-1]]
        reads = (each for each in mentions if each.verb == "read")
        return [read for read in reads if not any(_precedes(each, read) for each in sets)]

    def _is_read(self, key: object, reads: list[_Mention]) -> bool:
        """Report whether one of `reads` is still to run, or a function that has one is named."""
        followed = set()
        for each in reads:  # it grows by the mentions of those functions
            if each.scope is not each.path[0] and each.scope.name not in followed:
                followed.add(each.scope.name)
                reads += [e for e in self._find(each.scope.name) if e.verb == "read"]
        return any(self._is_ahead(each, key) for each in reads)

    def _is_ahead(self, read: _Mention, key: object) -> bool:
        """Report whether `read` follows the call, or shares its loop, and sees the same value."""
        if not (call := self._calls.get(_span(read.scope)[0][0])):
            return False
        sets = []  # the assignments that surely run, if both the call and the read do
        for each in self._sets(self._mentions, key):
            if _span(each.scope) == _span(read.scope):
                begin, end = _span(each.path[each.path.index(each.statement) - 1])
                sets += [each.place] * (begin < call <= end or begin < read.place <= end)
        if read.place > call:
            return not any(call <= each < read.place for each in sets)
        return any(
            begin < call <= end
            and not any(begin < e < read.place or call <= e <= end for e in sets)
            for begin, end in (_span(each) for each in read.path if isinstance(each, _LOOPS))
        )
