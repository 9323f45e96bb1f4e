"""Writes settings as lines of cluster.yaml, with the place of each line in an existing file."""

import json
from collections.abc import Collection, Iterable
from itertools import groupby

from . import FILE_NAME
from .characters import text_of
from .spec import Spec
from .table import SETTINGS
from .validation import parse_file
from .yaml_tree import Mapping, Mark, Node, Scalar

_INDENT = 2


def changed_settings(before: Spec, after: Spec) -> list[str]:
    """Return the names of the settings that differ, in the order of cluster.yaml."""
    return [name for name, row in SETTINGS.items() if row.value(before) != row.value(after)]


def lines_of(spec: Spec, names: Collection[str]) -> list[str]:
    """Return these settings below their sections, as a valid cluster.yaml."""
    lines = []
    for section, settings in _by_section(spec, names):
        lines += [f"{section}:", *(" " * _INDENT + _line(spec, name) for name in settings)]
    return lines


def edits_of(spec: Spec, names: Collection[str], file: bytes) -> list[str]:
    """Return the same lines, with comments that say where they belong in a valid file."""
    text = _FileText(file)
    if text.has_braces(text.root):
        first, *others = _whole_file(spec, names, text)
        return [f"{first}  # replaces the whole file", *others]
    return [
        line
        for section, settings in _by_section(spec, names)
        for line in _edits_of_section(spec, section, settings, text)
    ]


class _FileText:
    """The settings of a file, and the way in which they are written."""

    def __init__(self, file: bytes) -> None:
        self.root = parse_file(file, FILE_NAME)
        self.sections = _items(self.root)
        self._lines = text_of(file).splitlines()

    def has_braces(self, node: Node | None) -> bool:
        """Return whether a node is a mapping in braces, to which no line can be added."""
        if not isinstance(node, Mapping):
            return False
        return self._lines[node.mark.line - 1].startswith("{", node.mark.column - 1)

    def place_of(self, name: Mark) -> str:
        """Return the lines of the setting or section whose name is at this position."""
        marks = [mark for mark, _ in self.sections.values()]
        if name not in marks:
            marks += [
                mark for _, node in self.sections.values() for mark, _ in _items(node).values()
            ]
        last = min(
            (mark.line - 1 for mark in marks if mark.line > name.line), default=len(self._lines)
        )
        while self._lines[last - 1].partition("#")[0].strip() in {"", "..."}:
            last -= 1
        return f"line {last}" if last == name.line else f"lines {name.line} to {last}"


def _edits_of_section(spec: Spec, section: str, names: list[str], text: _FileText) -> list[str]:
    margin = " " * (text.root.mark.column - 1 if text.root and text.sections else 0)
    if section not in text.sections:
        first, *others = (margin + line for line in lines_of(spec, names))
        return [f"{first}  # add this section", *others]
    heading, content = text.sections[section]
    if text.has_braces(content) or (isinstance(content, Scalar) and content.text):
        first, *others = (margin + line for line in _whole_section(spec, section, names, content))
        return [f"{first}  # replaces the section in {text.place_of(heading)}", *others]
    present = _items(content)
    indent = " " * (content.mark.column - 1 if present else len(margin) + _INDENT)
    lines = [f"{margin}{section}:"]
    for name in names:
        if found := present.get(_key(name)):
            place = f"replaces the setting in {text.place_of(found[0])}"
        else:
            place = f"add to the section in line {heading.line}"
        lines.append(f"{indent}{_line(spec, name)}  # {place}")
    return lines


def _whole_file(spec: Spec, names: Collection[str], text: _FileText) -> list[str]:
    """Return all settings of a file, with the new values."""
    changed = dict(_by_section(spec, names))
    lines = _unchanged_lines(text.root, changed)
    for section, settings in changed.items():
        content = text.sections[section][1] if section in text.sections else None
        lines += _whole_section(spec, section, settings, content)
    return lines


def _whole_section(spec: Spec, section: str, names: list[str], content: Node | None) -> list[str]:
    """Return all settings of a section, with the new values."""
    lines = [
        *_unchanged_lines(content, list(map(_key, names))),
        *(_line(spec, name) for name in names),
    ]
    return [f"{section}:", *(" " * _INDENT + line for line in lines)]


def _unchanged_lines(node: Node | None, changed: Collection[str]) -> list[str]:
    return [
        f"{key}: {_inline(value)}" for key, (_, value) in _items(node).items() if key not in changed
    ]


def _inline(node: Node) -> str:
    """Return a node as YAML in one line."""
    if isinstance(node, Scalar):
        return json.dumps(node.text, ensure_ascii=False) if node.quoted else node.text
    if isinstance(node, Mapping):
        return "{" + ", ".join(_unchanged_lines(node, ())) + "}"
    return "[" + ", ".join(map(_inline, node.items)) + "]"


def _items(node: Node | None) -> dict[str, tuple[Mark, Node]]:
    return node.items if isinstance(node, Mapping) else {}


def _key(name: str) -> str:
    return name.rpartition(".")[2]


def _by_section(spec: Spec, names: Collection[str]) -> Iterable[tuple[str, list[str]]]:
    ordered = [name for name in SETTINGS if name in names and SETTINGS[name].value(spec)]
    for section, settings in groupby(ordered, lambda name: SETTINGS[name].setting.section):
        yield section, list(settings)


def _line(spec: Spec, name: str) -> str:
    row = SETTINGS[name]
    value = json.dumps(row.value(spec)) if row.rule.takes_list else row.text(spec)
    return f"{_key(name)}: {value}"
