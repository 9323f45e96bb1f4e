"""Derives from the declarations how each setting is read and written as text."""

from collections.abc import Mapping
from typing import Any, Literal, NamedTuple, get_args, get_origin

from raftcache.settings import Setting, declarations

from .spec import SECTIONS, Spec
from .syntax import RULES
from .validation import Entry, Rule, boolean, choice, integer, quantity

NODE_SECTIONS = ("raft", "storage", "cache", "limits")
"""The sections whose settings `raftcache node` takes as flags."""


class Row(NamedTuple):
    """A setting with its rule and the fields of :class:`Spec` that it sets."""

    setting: Setting
    rule: Rule
    fields: tuple[str, ...]

    @property
    def flag(self) -> str:
        """The flag of `raftcache node`, without the leading dashes."""
        return self.setting.name.replace(".", "-").replace("_", "-")

    def value(self, spec: Spec) -> Any:
        """Return the value as it is written in cluster.yaml; None if it is not set."""
        values = [getattr(spec, field) for field in self.fields]
        return None if "" in values or () in values else self.rule.write(*values)

    def text(self, spec: Spec) -> str:
        """Return the value as it is written after a flag."""
        value = self.value(spec)
        if self.rule.takes_list:
            return ",".join(map(str, value or ["none"]))
        return str(value).lower() if isinstance(value, bool) else str(value)


def _rule(field: str, kind: Any, setting: Setting) -> Rule:
    """Return the rule that follows from the type and the bounds of a setting."""
    if kind is bool:
        return boolean
    if get_origin(kind) is Literal:
        return choice(*get_args(kind))
    assert setting.bounds is not None, f"{setting.name} needs bounds, or a rule in syntax.py"
    low, high = map(str, setting.bounds)
    has_unit = field.endswith(("_ms", "_bytes"))
    return quantity(low, high) if has_unit else integer(int(low), int(high))


def _rows() -> dict[str, Row]:
    rows: dict[str, Row] = {}
    for field, kind, setting in declarations(Spec):
        rule = RULES.get(setting.name) or _rule(field, kind, setting)
        earlier = rows[setting.name].fields if setting.name in rows else ()
        rows[setting.name] = Row(setting, rule, (*earlier, field))
    order = ["", *SECTIONS]
    rows["users"] = rows.pop("users")  # Last at the top level, beside `authentication`.
    names = sorted(rows, key=lambda name: order.index(rows[name].setting.section.partition(".")[0]))
    return {name: rows[name] for name in names}


def _tree() -> dict[str, Entry]:
    tree: dict[str, Any] = {}
    for name, row in SETTINGS.items():
        *sections, last = name.split(".")
        table = tree
        for section in sections:
            table = table.setdefault(section, {})
        table[last] = (row.rule, row.fields)
    return tree


SETTINGS = _rows()
"""All settings of cluster.yaml by their names, in the order of the sections."""
TREE = _tree()
"""The same, nested as in the file."""
NODE_SETTINGS = [
    row for section in NODE_SECTIONS for row in SETTINGS.values() if row.setting.section == section
]
"""The settings that are flags of `raftcache node`."""


def settings_as_text(values: Mapping[str, Any]) -> dict[str, str]:
    """Return the ``settings`` in the status of a node with the names and units of cluster.yaml.

    Settings that only a later release knows are left out.
    """
    spec = Spec(**{field: values[field] for field in Spec.__struct_fields__ if field in values})
    return {
        name: row.text(spec) for name, row in SETTINGS.items() if values.keys() >= set(row.fields)
    }
