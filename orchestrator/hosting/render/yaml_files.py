"""Writes YAML documents with comments."""

from typing import Any

import yaml

Document = tuple[str, dict[str, Any]]
"""A comment, and the data below it."""


def write_documents(*documents: Document) -> str:
    """Return the text of one file with these documents."""
    return "---\n".join(_comment(comment) + _dump(data) for comment, data in documents)


def _comment(text: str) -> str:
    return "".join(f"# {line}".rstrip() + "\n" for line in text.strip().splitlines())


class _Merge(str):
    """The key of a mapping that extends another one."""

    __slots__ = ()


MERGE = _Merge("<<")


class _Dumper(yaml.SafeDumper):
    """Writes references to the shared mapping with a name."""

    def generate_anchor(self, node: yaml.Node) -> str:  # noqa: ARG002 - there is only one
        return "node"


_Dumper.add_representer(
    _Merge, lambda dumper, key: dumper.represent_scalar("tag:yaml.org,2002:merge", str(key))
)


def _represent_text(dumper: _Dumper, text: str) -> yaml.Node:
    return dumper.represent_scalar("tag:yaml.org,2002:str", text, "|" if "\n" in text else None)


_Dumper.add_representer(str, _represent_text)


def _dump(data: dict[str, Any]) -> str:
    return yaml.dump(data, Dumper=_Dumper, sort_keys=False, width=1_000)
