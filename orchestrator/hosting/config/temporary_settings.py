"""Combines the settings of a user's cluster.yaml with those of a temporary cluster."""

import json
import os
import re
from collections import abc
from pathlib import Path
from typing import Any

from ...errors import BadConfiguration, UsageError
from .cluster_file import parse_spec
from .validation import parse_file, read_file
from .yaml_tree import Mapping, Mark, Node, to_flow_style

_SECTIONS_FROM_FILE = ("limits", "cache", "raft")
_REFUSED = {
    "nodes": "pass it as temporary_cluster(nodes=5)",
    "base_port": "a temporary cluster chooses free ports",
    "hosts": "a temporary cluster runs on this host",
}


def checked_settings(settings: object) -> dict[str, Any]:
    """Check the argument ``settings`` like a cluster.yaml; return a copy with the types of JSON."""
    expected = 'expected sections of cluster.yaml, such as {"raft": {"heartbeat": "20ms"}}'
    if not isinstance(settings, abc.Mapping):
        raise UsageError(f"settings={settings!r}: {expected}")
    for name, reason in _REFUSED.items():
        if name in settings:
            raise UsageError(f"settings: leave out `{name}`: {reason}")
    try:
        data = json.dumps(settings, ensure_ascii=False, default=_as_json).encode()
    except (TypeError, ValueError) as error:
        raise UsageError(f"settings: {error}; {expected}") from None
    try:
        parse_spec(data, "settings")  # JSON is valid YAML.
    except BadConfiguration as error:
        without_positions = re.sub(r"(?m)^settings:\d+:\d+", "settings", error.message)
        raise BadConfiguration(without_positions, hint=error.hint) from None
    return dict(json.loads(data))


def _as_json(value: object) -> object:
    if isinstance(value, abc.Mapping):
        return dict(value)
    if isinstance(value, os.PathLike):
        return str(Path(value).absolute())
    raise TypeError(f"{value!r} is not allowed")


def with_settings_of(file: Path, shape: str) -> str:
    """Add a file's `limits`, `cache` and `raft` to the lines of cluster.yaml in ``shape``.

    Each setting of ``shape`` takes precedence, except in `cache`: there, it only has defaults for
    a file without `never_evict`, such as the job database.

    Raises:
        BadConfiguration: the file or the combination is not valid.
    """
    data = read_file(file)
    parse_spec(data, file.name)
    given = _sections(data)
    sections = _sections(shape.encode())
    cache = sections.pop("cache", {})
    if "never_evict" not in given.get("cache", {}):
        given["cache"] = cache | given.get("cache", {})
    for name in filter(given.get, _SECTIONS_FROM_FILE):
        sections[name] = given[name] | sections.get(name, {})
    combined = "".join(
        f"{name}: {to_flow_style(Mapping(Mark(), items))}\n" for name, items in sections.items()
    )
    try:
        parse_spec(combined.encode())
    except BadConfiguration as error:
        problems = "; ".join(line.partition(": ")[2] for line in error.message.splitlines())
        raise BadConfiguration(
            f"the settings of the scenario conflict with {file.name}: {problems}",
            hint="set both values in the scenario's section `cluster`, or leave out --file",
        ) from error
    return combined


def _sections(data: bytes) -> dict[str, dict[str, tuple[Mark, Node]]]:
    """Return the settings of each section of a valid file."""
    tree = parse_file(data, "")
    items = tree.items if isinstance(tree, Mapping) else {}
    return {name: node.items for name, (_, node) in items.items() if isinstance(node, Mapping)}
