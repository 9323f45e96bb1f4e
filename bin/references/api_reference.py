"""Generates the reference of the Python API from the source of its public names."""

import ast
import inspect
import re
import textwrap
from collections.abc import Iterator
from functools import cache
from itertools import pairwise
from typing import Any, NamedTuple, get_overloads

import raftcache_orchestrator

from raftcache import client
from raftcache.client import recipes
from raftcache.client.requests import records, value_codecs

MODULES = (client, recipes, raftcache_orchestrator)
COLUMNS = 100

_SOURCE = (client.__path__[0].removesuffix("client"), *raftcache_orchestrator.__path__)
_PACKAGES = ("raftcache.", "orchestrator.")
_OPERATORS = {"__contains__", "__getitem__", "__setitem__", "__delitem__", "__iter__", "__len__"}
_RETURNED = {
    *("Cluster", "Deferred", "FailedJob", "Held", "Session"),
    *(
        f"{kind}{name}"
        for kind in ("", "Async")
        for name in ("Job", "Namespace", "Pipeline", "Watch")
    ),
}
"""Classes whose objects are returned by methods, and not created by programs."""
_SHOWN = {
    "ClusterView": ["leader", "term", "quorum", "ready", "running"],
    "Held": ["name", "fence", "remaining", "at_risk", "lost", "check"],
    "Session": ["id", "ttl_ms", "ended"],
}
"""The other members of these classes are internal."""
_INTERNAL = {"Cluster": {"client_endpoints", "options", "paths", "state"}}
"""These members are internal too, as is ``fields`` of operations."""
_SAME_METHODS = {"NearCache": "Client", "Election": "Lock", "Semaphore": "Lock"}
"""Classes that share methods with another one, under which these are described."""
_SECTIONS = ("Args:", "Attributes:", "Raises:", "Returns:")


class Member(NamedTuple):
    """A method with its signatures, or an attribute with its declaration."""

    declaration: str
    doc: str
    is_method: bool
    is_coroutine: bool = False


def api() -> str:
    """Return an index, and a section for each public name of each module."""
    index = ["| module | names |", "| --- | --- |"]
    sections = []
    for module in MODULES:
        names = sorted(module.__all__, key=_rank)
        index.append(f"| `{module.__name__}` | {', '.join(map(_link, names))} |")
        sections.append(f"## {module.__name__}")
        for name in names:
            sections += [f"### {name}", *_describe(name, getattr(module, name))]
    return "\n\n".join(["\n".join(index), *filter(None, sections)]) + "\n"


@cache
def _public() -> dict[str, Any]:
    return {name: getattr(module, name) for module in MODULES for name in module.__all__}


def _rank(name: str) -> tuple[bool, bool, str, bool]:
    """Sort the clients first, errors last, and each asyncio class after its blocking one."""
    value = _public()[name]
    stem = name.lower().removeprefix("async").lstrip("_")
    is_error = inspect.isclass(value) and issubclass(value, Exception)
    return is_error, stem != "client", stem, stem != name.lower()


def _describe(name: str, value: Any) -> list[str]:
    if getattr(value, "__name__", None) != name:
        return _constant(name)
    if inspect.isfunction(value):
        method = _method(inspect.unwrap(value))
        return [_code(method.declaration), _markdown(method.doc)]
    members = _members(value)
    created = members.pop("__init__", None)
    bases = [_link(base.__name__) for base in value.__bases__ if base in _public().values()]
    parts = [
        _code(created.declaration.replace("__init__", name)) if created else "",
        _markdown(inspect.cleandoc(vars(value)["__doc__"])),
        f"A subclass of {', '.join(bases)}." if bases else "",
    ]
    twin = name.removeprefix("Async") if name.startswith("Async") else None
    if owner := twin or _SAME_METHODS.get(name):
        theirs = _members(_public()[owner])
        is_same = _is_twin if twin else _is_same_method
        shared = {
            own: members.pop(own)
            for own in list(members)
            if own in theirs and is_same(members[own], theirs[own])
        }
        known = {"__init__", *shared, *members, *["__iter__"] * hasattr(value, "__aiter__")}
        lacking = [own for own in theirs if own not in known]
        parts += _references(owner, shared, lacking if twin else [])
    return parts + _member_parts(name, members)


def _is_same_method(member: Member, other: Member) -> bool:
    return member.is_method and member == other


def _is_twin(member: Member, blocking: Member) -> bool:
    """Return whether an asyncio member says nothing that the blocking one does not say."""
    is_declared_alike = _as_blocking(member.declaration) == _as_blocking(blocking.declaration)
    return is_declared_alike and _as_blocking(blocking.doc).startswith(_as_blocking(member.doc))


def _as_blocking(text: str) -> str:
    """Return a text without its layout, and without the words that only name asyncio's terms."""
    text = re.sub(r"\b(async |Async|an? )", "", " ".join(text.split()))
    return re.sub(r",?\s*\)|\s", "", text.replace("task", "thread"))


def _references(owner: str, shared: dict[str, Member], lacking: list[str]) -> list[str]:
    """Return the paragraphs that name the members which a class shares with ``owner``, or lacks."""
    coroutines = [name for name, member in shared.items() if member.is_coroutine]
    others = [name for name in shared if name not in coroutines]
    where = f"under :class:`{owner}`"
    groups = {
        f"Coroutines, described {where}": coroutines,
        f"Not coroutines, described {where}" if coroutines else f"Described {where}": others,
        f"Only :class:`{owner}` has": lacking,
    }
    return [
        _markdown(f"{title}: {', '.join(f'`{name}`' for name in names)}.")
        for title, names in groups.items()
        if names
    ]


def _member_parts(owner: str, members: dict[str, Member]) -> list[str]:
    attributes = [member for member in members.values() if not member.is_method]
    parts = ["\n".join(_item(f"`{member.declaration}`", member.doc) for member in attributes)]
    for name, member in sorted(members.items(), key=lambda item: (item[0][0] == "_", item[0])):
        if member.is_method:
            parts += [f"#### `{owner}.{name}`", _code(member.declaration), _markdown(member.doc)]
    return parts


def _constant(name: str) -> list[str]:
    """Describe a constant or an alias by its assignment, in the module that has it."""
    for module in (client, records, value_codecs):
        if member := dict(_attributes(_parsed(module).body)).get(name):
            declaration = re.sub(r"Final\[(.*?)\] = .*", r"\1", member.declaration)
            return [_code(declaration), _markdown(member.doc)]
    raise LookupError(f"{name} is public, but its assignment was not found")


def _members(kind: type) -> dict[str, Member]:
    """Return the public members of a class, also the members inherited from private classes."""
    documented = {
        ancestor
        for base in kind.__mro__[1:]
        if base in _public().values()
        for ancestor in base.__mro__
    }
    found: dict[str, Member] = {}
    for base in reversed(kind.__mro__):
        if base not in documented and base.__module__.startswith(_PACKAGES):
            for variable, written in _type_arguments(base):
                for name, member in found.items():
                    declaration = re.sub(rf"\b{variable}\b", written, member.declaration)
                    found[name] = member._replace(declaration=declaration)
            found |= _own_members(base)
    if issubclass(kind, Exception):  # their docstrings describe the attributes
        found = {name: member for name, member in found.items() if member.doc or name == "code"}
    if issubclass(kind, Exception) or kind.__name__ in _RETURNED:
        found.pop("__init__", None)
    special = {"__init__", *_OPERATORS}
    names = [name for name in found if name[0] != "_" or name in special]
    internal = _INTERNAL.get(kind.__name__, {"fields"})
    return {name: found[name] for name in _SHOWN.get(kind.__name__, names) if name not in internal}


def _type_arguments(kind: type) -> Iterator[tuple[str, str]]:
    """Yield the type variables of the bases of a class, each with the type that it passes."""
    bases = vars(kind).get("__orig_bases__", ())
    for base, node in zip(bases, _parsed(kind).body[0].bases, strict=False):
        if isinstance(node, ast.Subscript):
            arguments = node.slice.elts if isinstance(node.slice, ast.Tuple) else [node.slice]
            variables = getattr(base.__origin__, "__parameters__", ())
            for variable, argument in zip(variables, arguments, strict=False):
                yield variable.__name__, _unquoted(argument)


def _own_members(kind: type) -> dict[str, Member]:
    body = _parsed(kind).body[0].body
    found = dict(_attributes(body))
    for name, value in vars(kind).items():
        function = value.fget if isinstance(value, property) else getattr(value, "func", value)
        function = (
            inspect.unwrap(function) if callable(function) else getattr(function, "__func__", None)
        )
        if _is_written(function):
            found[name] = _method(function)._replace(
                is_coroutine=inspect.iscoroutinefunction(value)
            )
    if _is_written(init := vars(kind).get("__init__")):
        for target, member in _attributes(_parsed(init).body[0].body):
            if (name := target.removeprefix("self.")).isidentifier() and name != target:
                found[name] = member._replace(declaration=name)
    return found


def _is_written(function: Any) -> bool:
    """Return whether something is a function of the project, and not a generated one."""
    if not inspect.isfunction(function) or function.__name__ == "__annotate__":  # Python 3.14
        return False
    return function.__code__.co_filename.startswith(_SOURCE)


@cache
def _parsed(value: Any) -> Any:
    return ast.parse(textwrap.dedent(inspect.getsource(value)))


def _attributes(body: list[ast.stmt]) -> Iterator[tuple[str, Member]]:
    """Yield the assignments of a block, each with the docstring that follows it."""
    for node, after in pairwise([*body, ast.Pass()]):
        if isinstance(node, ast.Assign | ast.AnnAssign):
            target = node.targets[0] if isinstance(node, ast.Assign) else node.target
            doc = ast.get_docstring(ast.Module([after], [])) or ""
            if "ClassVar" not in (declaration := ast.unparse(node)):
                yield ast.unparse(target), Member(declaration, doc, is_method=False)


def _method(function: Any) -> Member:
    """Describe a property, or a function by its overloads if they have more exact types."""
    node = _parsed(function).body[0]
    doc = inspect.cleandoc(function.__doc__ or "")
    if any("property" in ast.unparse(decorator) for decorator in node.decorator_list):
        return Member(f"{node.name}: {_unquoted(node.returns)}", doc, is_method=False)
    overloads = [] if node.name in {"__init__", "local"} else get_overloads(function)
    return Member("\n".join(map(_signature, overloads or [function])), doc, is_method=True)


def _signature(function: Any) -> str:
    """Return a signature with its annotations as they are written, and its default values."""
    node = _parsed(function).body[0]
    written = {
        argument.arg: argument.annotation
        for argument in ast.walk(node.args)
        if isinstance(argument, ast.arg)
    }
    parameters: list[str] = []
    for name, parameter in inspect.signature(function).parameters.items():
        if parameter.kind is parameter.KEYWORD_ONLY and not any(
            text[0] == "*" for text in parameters
        ):
            parameters.append("*")
        if name not in {"self", "cls"}:
            default = "" if parameter.default is parameter.empty else f" = {parameter.default!r}"
            stars = {"VAR_POSITIONAL": "*", "VAR_KEYWORD": "**"}.get(parameter.kind.name, "")
            parameters.append(f"{stars}{name}: {_unquoted(written[name])}{default}")
    begin = f"{'async ' * isinstance(node, ast.AsyncFunctionDef)}{node.name}("
    end = ")" if node.name == "__init__" else f") -> {_unquoted(node.returns)}"
    if "contextmanager" in map(ast.unparse, node.decorator_list):
        end = end.replace("Iterator", "AbstractContextManager")
    if len(line := f"{begin}{', '.join(parameters)}{end}") <= COLUMNS:
        return line
    return "\n".join([begin, *(f"    {parameter}," for parameter in parameters), end])


def _unquoted(annotation: ast.expr | None) -> str:
    if isinstance(annotation, ast.Constant):
        return str(annotation.value)
    text = ast.unparse(annotation) if annotation else "Any"
    return re.sub(r"Commands|ClientBase", "Client", text)  # users know only the subclasses


def _markdown(doc: str) -> str:
    """Convert a docstring: paragraphs, lists, indented code, and sections such as ``Raises:``."""
    parts = []
    for block in doc.split("\n\n"):
        head, _, rest = block.partition("\n")
        if head in _SECTIONS:
            entries = [
                entry.partition(": ") for entry in re.split(r"\n(?! )", textwrap.dedent(rest))
            ]
            parts += [head, "\n".join(_item(_link(name), text) for name, _, text in entries)]
        elif block.startswith("    "):
            parts.append(_code(textwrap.dedent(block)))
        elif block.startswith("- "):
            parts.append(_inline(block))
        else:
            parts.append(_filled(block))
    return "\n\n".join(parts)


def _item(term: str, text: str) -> str:
    return _filled(f"- {term}: {text}" if text else f"- {term}", indent="  ")


def _filled(text: str, indent: str = "") -> str:
    line = " ".join(_inline(text).split())
    return textwrap.fill(
        line, COLUMNS, subsequent_indent=indent, break_on_hyphens=False, break_long_words=False
    )


def _inline(text: str) -> str:
    """Convert the roles and literals of reStructuredText."""
    return re.sub(
        r":\w+:`(?:raftcache\.errors\.)?(.*?)`", lambda role: _link(role[1]), text
    ).replace("``", "`")


def _link(name: str) -> str:
    return f"[`{name}`](#{name.lower()})" if name in _public() else f"`{name}`"


def _code(text: str) -> str:
    return f"```python\n{text}\n```"
