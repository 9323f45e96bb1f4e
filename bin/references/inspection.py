"""Finds the objects that ``public_names`` lists, and the members that their classes really have."""

import ast
import inspect
import textwrap
from functools import cache
from importlib import import_module
from typing import Any

from .public_names import CLASSES, INTERFACES, MODULES, SPECIAL_METHODS, Names


def public_paths() -> list[str]:
    """Return each public name as ``module.name``, and each interface without a module."""
    paths = [f"{module}.{name}" for module in MODULES for name in sorted(MODULES[module].public)]
    return [*paths, *INTERFACES]


def find(path: str) -> Any:
    """Return the object at a path such as ``raftcache.Client``, whether it is public or not."""
    module, _, name = path.rpartition(".")
    return getattr(import_module(module or INTERFACES[name]), name)


def title_of(path: str) -> str:
    """Return the name of an object in the reference and in ``CLASSES``.

    The backends of web frameworks all have the same name, so their titles include the module, as in
    ``django.RaftCache``.
    """
    backend = path.removeprefix("raftcache.integrations.")
    return backend if backend != path else path.rpartition(".")[2]


@cache
def by_title() -> dict[str, Any]:
    """Return all public objects by their titles."""
    return {title_of(path): find(path) for path in public_paths()}


def entry_of(kind: type) -> Names:
    """Return the entry of a class in ``CLASSES``, or an empty entry if it has none."""
    return next((CLASSES[title] for title in CLASSES if by_title().get(title) is kind), Names())


def public_members(kind: type) -> set[str]:
    """Return the names of the public members of a class, including inherited members."""
    listed = {name for base in kind.__mro__ for name in entry_of(base).public}
    return listed | (SPECIAL_METHODS & all_members(kind).keys())


def internal_members(kind: type) -> set[str]:
    """Return the names of the members that are listed as internal, including inherited members."""
    return {name for base in kind.__mro__ for name in entry_of(base).internal}


def all_members(kind: type) -> dict[str, Any]:
    """Return the members of a class that have no underscore, and its special methods.

    That includes inherited members, unless they come from another library. An attribute that only
    instances have gets the value None.
    """
    found: dict[str, Any] = {}
    for base in reversed(kind.__mro__):
        if base is kind or is_project_module(base.__module__):
            attributes = [*inspect.get_annotations(base), *_instance_attributes(base)]
            found = {**dict.fromkeys(attributes), **found, **vars(base)}
    return {name: found[name] for name in found if name[0] != "_" or name in SPECIAL_METHODS}


@cache
def _instance_attributes(kind: Any) -> list[str]:
    """Return the attributes that any method of a class assigns to ``self``."""
    return [
        node.attr
        for node in ast.walk(parsed(kind))
        if isinstance(node, ast.Attribute)
        and isinstance(node.ctx, ast.Store)
        and ast.unparse(node.value) == "self"
    ]


def is_project_module(name: str) -> bool:
    """Return whether a module belongs to this project, and not to another library."""
    return name.partition(".")[0] in {"raftcache", "orchestrator"}


@cache
def parsed(value: Any) -> Any:
    """Return the syntax tree of a module, a class or a function."""
    return ast.parse(textwrap.dedent(inspect.getsource(value)))
