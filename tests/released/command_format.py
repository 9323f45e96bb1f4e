"""Describes what a log entry of a command version may contain."""

from typing import get_args

import msgspec
from msgspec import inspect

from raftcache.store.collections.actions import Action
from raftcache.store.model import commands as c

FORMAT_FILE = "command_format.json"


def describe_format(version, commands=c.Command):
    """Return the tag and the fields of each command of ``version``, and of each of its parts."""
    structs = {}

    def describe(node):
        if isinstance(node, inspect.UnionType):
            return " | ".join(
                sorted(describe(member) for member in node.types if _version(member) <= version)
            )
        if isinstance(node, inspect.StructType):
            name = node.cls.__name__
            if name not in structs:
                structs[name] = [f"tag {node.tag}, since {_version(node)}"]
                structs[name] += [f"{field.name}: {describe(field.type)}" for field in node.fields]
            return name
        if isinstance(node, inspect.EnumType):
            return describe(tuple(member.value for member in node.cls))
        if isinstance(node, inspect.Type):
            details = msgspec.structs.asdict(node).items()
            given = [f"{name}={describe(value)}" for name, value in details if value is not None]
            return f"{type(node).__name__.removesuffix('Type')}({', '.join(given)})"
        return f"[{', '.join(map(describe, node))}]" if isinstance(node, tuple) else repr(node)

    return {"version": version, "entry": describe(inspect.type_info(commands)), "structs": structs}


def _version(node):
    """Return the version that a leader gives to an entry with a value of this type."""
    kind = getattr(node, "cls", None)
    if kind in get_args(Action):
        action = kind(**dict.fromkeys(kind.__struct_fields__))
        return c.version_of(c.CollectionWrite(b"", None, action, quiet=False))
    return getattr(kind, "since", 1)
