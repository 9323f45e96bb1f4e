"""Records pickles of the public objects.

Programs pickle results and errors, for a cache or as the result of a task. A pickle names the
module that defined its class, which may be an internal module.
"""

import inspect
import json
import pickle
from pathlib import Path
from typing import Any

import msgspec

from bin.references.inspection import find, internal_members, public_paths
from bin.references.public_names import FIXTURES, INTERFACES
from raftcache import client
from raftcache.errors import RaftCacheError, RequestError

PROTOCOL = 2
"""The oldest pickle protocol that supports classes with ``__slots__``."""


def public_objects() -> dict[str, Any]:
    """Return the public classes, functions and codecs, as ``module.name``."""
    return {
        path: thing
        for path in public_paths()
        if path not in INTERFACES and not path.endswith(FIXTURES)
        if callable(thing := find(path)) or isinstance(thing, client.Codec)
    }


def instance_of(kind: type) -> Any:
    """Return an instance of a class that holds only data, or None for any other class."""
    if issubclass(kind, RequestError):
        return kind("it failed", node="n1", mod_rev=3)
    if issubclass(kind, RaftCacheError | LookupError):
        named = inspect.getfullargspec(kind.__init__).kwonlyargs
        return kind("it failed", **dict.fromkeys(named, 1))
    if kind is client.Codec:
        return kind(str.encode, bytes.decode)
    if issubclass(kind, msgspec.Struct) and kind.__module__.startswith("raftcache."):
        return kind(**{name: number for number, name in enumerate(kind.__struct_fields__, 1)})
    if kind is client.State:
        return next(iter(kind))
    if kind is client.Session:
        return kind(1, 1000, 0)
    if kind.__name__ == "FailedJob":
        return kind(1, b"key", b"value", instance_of(client.Codec))
    return None


def content_of(thing: Any) -> dict[str, str]:
    """Return the public attributes that have plain values, as text."""
    values = {name: getattr(thing, name) for name in dir(thing) if not name.startswith("_")}
    return {
        name: repr(value)
        for name, value in values.items()
        if isinstance(value, int | float | str | bytes | tuple | dict | None)
    }


def record_pickles(path: Path) -> None:
    """Write a pickle of each public object, and of an instance with its content."""
    found = {}
    for name, thing in public_objects().items():
        instance = instance_of(thing) if inspect.isclass(thing) else None
        found[name] = {"itself": _pickled(thing)}
        if instance is not None and (pickled := _pickled(instance)):
            content = content_of(instance)
            for internal in internal_members(thing):
                content.pop(internal, None)
            found[name] |= {"instance": pickled, "content": content}
    lines = ",\n".join(f"{json.dumps(name)}: {json.dumps(entry)}" for name, entry in found.items())
    path.write_text(f"{{\n{lines}\n}}\n")


def unpickled(text: str) -> Any:
    """Load what :func:`record_pickles` has written."""
    return pickle.loads(text.encode("latin-1"))  # noqa: S301 - our own recording


def _pickled(thing: Any) -> str | None:
    """Return the pickle as text, or None if this release cannot pickle and reload the object."""
    try:
        text = pickle.dumps(thing, PROTOCOL).decode("latin-1")
        unpickled(text)
    except (pickle.PicklingError, AttributeError, TypeError):
        return None
    return text
