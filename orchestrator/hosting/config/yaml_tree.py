"""A tree of YAML values with their lines and columns, without the parser (`yaml_text`)."""

import json
from typing import TypeAlias

import msgspec


class Mark(msgspec.Struct, frozen=True, order=True):
    """A position in the text; both numbers start at 1."""

    line: int = 1
    column: int = 1


class Problem(msgspec.Struct, frozen=True):
    """An error or warning with its position."""

    mark: Mark
    message: str


class Scalar(msgspec.Struct, frozen=True):
    """A single value as text; ``quoted`` if it was written in quotes or as a block."""

    mark: Mark
    text: str
    quoted: bool


class Sequence(msgspec.Struct, frozen=True):
    """A list."""

    mark: Mark
    items: list["Node"]


class Mapping(msgspec.Struct, frozen=True):
    """Settings with their positions and values, in the order of the text."""

    mark: Mark
    items: dict[str, tuple[Mark, "Node"]]


Node: TypeAlias = Scalar | Sequence | Mapping


def to_flow_style(node: Node) -> str:
    """Write checked settings as one line of YAML."""
    if isinstance(node, Mapping):
        items = (f"{name}: {to_flow_style(value)}" for name, (_, value) in node.items.items())
        return f"{{{', '.join(items)}}}"
    if isinstance(node, Sequence):
        return f"[{', '.join(map(to_flow_style, node.items))}]"
    needs_quotes = node.quoted or not set(node.text).isdisjoint(",:[]{}?")
    return json.dumps(node.text, ensure_ascii=False) if needs_quotes else node.text


class MalformedText(Exception):  # noqa: N818 - named for what was found
    """The text is not valid YAML, or uses an unsupported feature; ``problem`` has the details."""

    def __init__(self, mark: Mark, message: str) -> None:
        super().__init__(message)
        self.problem = Problem(mark, message)
