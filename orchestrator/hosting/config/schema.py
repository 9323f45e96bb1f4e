"""Makes the JSON Schema of cluster.yaml."""

from typing import Any

from .spec import SECTIONS, Spec
from .table import SETTINGS, TREE, Row
from .validation import Entry

DIALECT = "https://json-schema.org/draft/2020-12/schema"


def schema() -> dict[str, Any]:
    """Return the schema with the allowed values, description and default of each setting."""
    return {
        "$schema": DIALECT,
        "title": "cluster.yaml",
        "description": "Configuration of a Raft Cache cluster. All settings are optional.",
        **_mapping(TREE, ""),
    }


def _mapping(table: dict[str, Entry], path: str) -> dict[str, Any]:
    properties: dict[str, Any] = {}
    for name, entry in table.items():
        where = f"{path}{name}"
        if isinstance(entry, dict):
            made = {"description": SECTIONS[where], **_mapping(entry, f"{where}.")}
            made["type"] = ["object", "null"]  # a section may be empty
            properties[name] = made
        else:
            properties[name] = _setting(SETTINGS[where])
    return {"type": "object", "additionalProperties": False, "properties": properties}


def _setting(row: Row) -> dict[str, Any]:
    made = dict(row.rule.schema)
    words = [row.setting.description]
    if "description" in made:
        words.append(f"Allowed: {made['description'].removeprefix('use ')}.")
    made["description"] = " ".join(words)
    if (default := row.value(Spec())) is not None:
        made["default"] = default
    return made
