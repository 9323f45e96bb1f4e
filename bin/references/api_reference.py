"""Generates the reference of the Python API from the source of the names in ``public_names``."""

import ast
import inspect
import re
import textwrap
from collections.abc import Iterator
from itertools import pairwise
from typing import Any, NamedTuple, get_overloads

import raftcache_orchestrator

from raftcache import client
from raftcache.client.requests import records, value_codecs

from .inspection import by_title, entry_of, is_project_module, parsed, public_members, title_of
from .public_names import FIXTURES, INTERFACES, MODULES, SPECIAL_METHODS

COLUMNS = 100

_SOURCE = (client.__path__[0].removesuffix("client"), *raftcache_orchestrator.__path__)
_IMPLIED = {name for name in SPECIAL_METHODS if re.search("enter|exit|next|aiter", name)}
"""The docstring of a class describes its use in ``with`` and ``for``, instead of these methods."""
_REMARKS = {
    "FaultRule": "`Cluster.link` takes it as `harm`, and ignores its `peer` and `direction`. "
    "The keyword arguments of `link` do the same without this class."
}
"""What users need to know about a class whose docstring describes its use inside the nodes."""
_INSTALLED_AS = {"orchestrator.testing": "raftcache_orchestrator.testing"}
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
    described = set[str]()
    for module, listed in MODULES.items():
        heading = _INSTALLED_AS.get(module, module)
        names = sorted((title_of(f"{module}.{name}") for name in listed.public), key=_rank)
        index.append(f"| `{heading}` | {', '.join(map(_link, names))} |")
        if new := [name for name in names if name not in described]:
            note = f"In a clone, this module is `{module}`." if heading != module else ""
            sections += [f"## {heading}", note, *_sections(new)]
            described.update(new)
    sections += [
        "## Interfaces",
        "These names stand for any object with the listed methods. You do not import them.",
        *_sections(list(INTERFACES)),
    ]
    return "\n\n".join(["\n".join(index), *filter(None, sections)]) + "\n"


def _sections(names: list[str]) -> list[str]:
    return [part for name in names for part in (f"### {name}", *_describe(name, by_title()[name]))]


def _rank(name: str) -> tuple[bool, bool, str, bool]:
    """Sort the clients first, errors last, and each asyncio class after its blocking one."""
    value = by_title()[name]
    stem = name.lower().removeprefix("async").lstrip("_")
    is_error = inspect.isclass(value) and issubclass(value, Exception)
    return is_error, stem != "client", stem, stem != name.lower()


def _describe(name: str, value: Any) -> list[str]:
    if name in FIXTURES:
        return _fixture(name, inspect.unwrap(value))
    if getattr(value, "__name__", None) != name.rpartition(".")[2]:
        return _constant(name)
    if inspect.isfunction(value):
        method = _method(inspect.unwrap(value))
        return [_code(method.declaration), _markdown(method.doc)]
    members = _members(value)
    created = members.pop("__init__", None)
    bases = [_link(base.__name__) for base in value.__bases__ if base in by_title().values()]
    parts = [
        _code(created.declaration.replace("__init__", value.__name__)) if created else "",
        _markdown(inspect.cleandoc(vars(value)["__doc__"])),
        f"A subclass of {', '.join(bases)}." if bases else "",
        "" if created else _how_to_get(name, value),
        _markdown(_REMARKS.get(name, "")),
    ]
    twin = name.removeprefix("Async") if name.startswith("Async") else None
    if owner := twin or _SAME_METHODS.get(name):
        theirs = _members(by_title()[owner])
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


def _fixture(name: str, function: Any) -> list[str]:
    """Describe a pytest fixture by the value that a test receives."""
    returned = _unquoted(parsed(function).body[0].returns)
    received = re.sub(r"^Iterator\[(.*)\]$", r"\1", returned)
    doc = f"A [pytest fixture](fixture.md). {inspect.getdoc(function)}"
    return [_code(f"{name}: {received}"), _markdown(doc)]


def _how_to_get(name: str, kind: type) -> str:
    """Say how a program gets an instance of a class whose constructor is not shown."""
    if origin := entry_of(kind).origin:
        owner, _, member = origin.partition(".")
        has_heading = (
            member
            and not owner.startswith("Async")
            and _members(by_title()[owner])[member].is_method
        )
        return f"You get it from [`{origin}`](#{_anchor(origin if has_heading else owner)})."
    if name in INTERFACES:
        return "Pass any object that has these methods."
    if issubclass(kind, Exception):
        return ""
    parameters = inspect.signature(kind).parameters.values()
    required = [
        f"{one.name}=…" if one.kind is one.KEYWORD_ONLY else one.name
        for one in parameters
        if one.default is one.empty
    ]
    more = ", …" if len(required) < len(parameters) else ""
    return f"Create it with its fields as arguments: `{name}({', '.join(required)}{more})`."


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
        if member := dict(_attributes(parsed(module).body)).get(name):
            declaration = re.sub(r"Final\[(.*?)\] = .*", r"\1", member.declaration)
            return [_code(declaration), _markdown(member.doc)]
    raise LookupError(f"{name} is public, but its assignment was not found")


def _members(kind: type) -> dict[str, Member]:
    """Return the public members of a class, also the members inherited from private classes."""
    documented = {
        ancestor
        for base in kind.__mro__[1:]
        if base in by_title().values()
        for ancestor in base.__mro__
    }
    found: dict[str, Member] = {}
    for base in reversed(kind.__mro__):
        if base not in documented and is_project_module(base.__module__):
            for variable, written in _type_arguments(base):
                for name, member in found.items():
                    declaration = re.sub(rf"\b{variable}\b", written, member.declaration)
                    found[name] = member._replace(declaration=declaration)
            found |= _own_members(base)
    entry = entry_of(kind)
    in_docstring = re.findall(r"(?m)^ +(\w+): ", (kind.__doc__ or "").partition("Attributes:")[2])
    shown = public_members(kind) - _IMPLIED - set(in_docstring)
    if not entry.origin:
        shown.add("__init__")
    found = {name: member for name, member in found.items() if name in shown}
    for name, member in found.items():
        if member.declaration == name:
            if name not in entry.types:
                raise LookupError(f"{kind.__name__}.{name} is public, so annotate its type")
            found[name] = member._replace(declaration=f"{name}: {entry.types[name]}")
    return found


def _type_arguments(kind: type) -> Iterator[tuple[str, str]]:
    """Yield the type variables of the bases of a class, each with the type that it passes."""
    bases = vars(kind).get("__orig_bases__", ())
    for base, node in zip(bases, parsed(kind).body[0].bases, strict=False):
        if isinstance(node, ast.Subscript):
            arguments = node.slice.elts if isinstance(node.slice, ast.Tuple) else [node.slice]
            variables = getattr(base.__origin__, "__parameters__", ())
            for variable, argument in zip(variables, arguments, strict=False):
                yield variable.__name__, _unquoted(argument)


def _own_members(kind: type) -> dict[str, Member]:
    body = parsed(kind).body[0].body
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
        for target, member in _attributes(parsed(init).body[0].body):
            if (name := target.removeprefix("self.")).isidentifier() and name != target:
                declared = found[name].declaration if name in found else member.declaration
                declaration = declared.removeprefix("self.").partition(" = ")[0]
                found[name] = member._replace(declaration=declaration)
    return found


def _is_written(function: Any) -> bool:
    """Return whether something is a function of the project, and not a generated one."""
    if not inspect.isfunction(function) or function.__name__ == "__annotate__":  # Python 3.14
        return False
    return function.__code__.co_filename.startswith(_SOURCE)


def _attributes(body: list[ast.stmt]) -> Iterator[tuple[str, Member]]:
    """Yield the assignments of a block, each with the docstring that follows it."""
    for node, after in pairwise([*body, ast.Pass()]):
        if isinstance(node, ast.Assign | ast.AnnAssign):
            target = node.targets[0] if isinstance(node, ast.Assign) else node.target
            doc = ast.get_docstring(ast.Module([after], [])) or ""
            declaration = re.sub(r"ClassVar\[maps\.\w+\]", "ClassVar[str]", ast.unparse(node))
            declaration = re.sub(r"Annotated\[(\w+), Meta\(.*?\)\]", r"\1", declaration)
            yield ast.unparse(target), Member(declaration, doc, is_method=False)


def _method(function: Any) -> Member:
    """Describe a property, or a function by its overloads if they have more exact types."""
    node = parsed(function).body[0]
    doc = inspect.cleandoc(function.__doc__ or "")
    if any("property" in ast.unparse(decorator) for decorator in node.decorator_list):
        return Member(f"{node.name}: {_unquoted(node.returns)}", doc, is_method=False)
    overloads = [] if node.name in {"__init__", "local"} else get_overloads(function)
    return Member("\n".join(map(_signature, overloads or [function])), doc, is_method=True)


def _signature(function: Any) -> str:
    """Return a signature with its annotations as they are written, and its default values."""
    node = parsed(function).body[0]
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
            if type(parameter.default) is object:  # It marks an omitted argument.
                default = " = ..."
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
    return f"[`{name}`](#{_anchor(name)})" if name in by_title() else f"`{name}`"


def _anchor(heading: str) -> str:
    return heading.lower().replace(".", "")


def _code(text: str) -> str:
    return f"```python\n{text}\n```"
