"""Writes settings as lines of cluster.yaml, with the place of each line in an existing file."""

import json
from collections.abc import Collection, Iterable
from itertools import groupby

from .spec import Spec
from .table import SETTINGS
from .yaml_tree import Mapping, Node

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


def edits_of(spec: Spec, names: Collection[str], file: Node | None) -> list[str]:
    """Return the same lines, with comments that say where they belong in a parsed file."""
    sections = file.items if isinstance(file, Mapping) else {}
    lines = []
    for section, settings in _by_section(spec, names):
        if section not in sections:
            lines += [f"{section}:  # add this section", *lines_of(spec, settings)[1:]]
            continue
        heading, content = sections[section]
        present = content.items if isinstance(content, Mapping) else {}
        below = [mark.column for mark, _ in present.values() if mark.line > heading.line]
        indent = " " * (below[0] - 1 if below else _INDENT)
        lines.append(f"{section}:")
        for name in settings:
            if found := present.get(name.rpartition(".")[2]):
                place = f"replaces the setting in line {found[0].line}"
            else:
                place = f"add to the section in line {heading.line}"
            lines.append(f"{indent}{_line(spec, name)}  # {place}")
    return lines


def _by_section(spec: Spec, names: Collection[str]) -> Iterable[tuple[str, list[str]]]:
    ordered = [name for name in SETTINGS if name in names and SETTINGS[name].value(spec)]
    for section, settings in groupby(ordered, lambda name: SETTINGS[name].setting.section):
        yield section, [*settings]


def _line(spec: Spec, name: str) -> str:
    row = SETTINGS[name]
    value = json.dumps(row.value(spec)) if row.rule.takes_list else row.text(spec)
    return f"{name.rpartition('.')[2]}: {value}"
