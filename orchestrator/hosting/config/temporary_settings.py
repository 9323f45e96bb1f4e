"""Combines the settings of a user's cluster.yaml with those of a temporary cluster."""

from pathlib import Path

from ...errors import BadConfiguration
from .cluster_file import parse_spec
from .validation import parse_file, read_file
from .yaml_tree import Mapping, Mark, Node, to_flow_style

_SECTIONS_FROM_FILE = ("limits", "cache", "raft")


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
