"""The shape of JSON documents: their keys, and the types of their values."""

from collections.abc import Iterator
from typing import Any

WORDS = {
    *("schema", "verb", "ok", "error", "exit_code", "health", "state", "role", "kind", "verdict"),
    *("found", "created", "wiped", "wanted", "durability", "eviction", "restart"),
}
"""Keys whose values are fixed words or numbers, which a program compares with."""
EXACT = "spec."
"""Below this path every value counts: what cluster.yaml means, defaults included."""
OF_ANY_KEYS = {
    *("dropped", "former", "kept", "unreached", "environment", "hears"),
    *("profile", "counts", "faults", "points", "json_schema"),
}
"""Objects that have no fixed keys of their own, or are compared elsewhere."""
SHARED = {"status", "members"}
"""Objects that are the same in every document: described once, under the key's own name."""

Shape = dict[str, str]
"""The values at each path, such as ``nodes[].role``: ``=word`` or a type, separated by |."""


def shape_of(documents: list[Any]) -> Shape:
    """Describe some documents of one command."""
    return _joined(part for document in documents for part in _flatten(document, "", ""))


def merged(shapes: list[Shape]) -> Shape:
    """Return the types that each path has in any of these shapes."""
    return _joined(
        (path, kind) for shape in shapes for path, kinds in shape.items() for kind in _split(kinds)
    )


def is_shared(path: str) -> bool:
    """Tell whether a path belongs to an object that is the same in every document."""
    return path.partition(".")[0] in SHARED and "." in path


def differences(was: Shape, now: Shape, elsewhere: Shape) -> list[str]:
    """Return what a program does not find any more, or finds where it could not be before.

    A word must be one that was recorded for this very situation. Which kinds of value are possible
    is known from all answers of the command (``elsewhere``): whether a new leader was seen in time
    depends on the host.
    """
    lost = [f"{path} is gone" for path in was if path not in now and not _may_lack(now, path)]
    for path in was.keys() & now.keys():
        known = _split(was[path])
        if not any(kind.startswith("=") for kind in known):
            known |= _split(elsewhere.get(path, ""))
        lost += [f"{path} is {kind}, was {was[path]}" for kind in _split(now[path]) - known]
    return lost


def _flatten(value: Any, path: str, key: str) -> Iterator[tuple[str, str]]:
    if isinstance(value, dict):
        yield path, "object"
        if path in OF_ANY_KEYS or key in OF_ANY_KEYS - {"counts"}:
            return
        path = key if key in SHARED else path
        for name, inner in value.items():
            yield from _flatten(inner, f"{path}.{name}".removeprefix("."), name)
    elif isinstance(value, list):
        yield path, "list"
        for inner in value:
            yield from _flatten(inner, f"{path}[]", key)
    elif value is None:
        yield path, "null"
    elif path.startswith(EXACT) or (key in WORDS and not is_shared(path) and not _is_prose(value)):
        yield path, f"={str(value).lower()}"
    else:
        yield path, {str: "text", bool: "boolean"}.get(type(value), "number")


def _is_prose(value: Any) -> bool:
    return isinstance(value, str) and value.endswith(".")


def _joined(parts: Iterator[tuple[str, str]]) -> Shape:
    found: dict[str, set[str]] = {}
    for path, kind in parts:
        found.setdefault(path, set()).add(kind)
    return {path: " | ".join(sorted(kinds)) for path, kinds in sorted(found.items()) if path}


def _split(kinds: str) -> set[str]:
    return {*kinds.split(" | ")}


def _may_lack(now: Shape, path: str) -> bool:
    """Tell whether a parent of the path is null or an empty list."""
    above = path
    while above:
        above = above[:-2] if above.endswith("[]") else above.rpartition(".")[0]
        kinds = _split(now.get(above, ""))
        if "null" in kinds or ("list" in kinds and f"{above}[]" not in now):
            return True
    return False
