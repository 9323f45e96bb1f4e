"""Generates cluster.yaml, and parts of configuration.md, cli.md and api.md in docs/reference/.

    .venv/bin/python -m bin.references.generate

writes them anew, after a change of an option, a setting, a description, or the Python API.
"""

import argparse
import re
import sys
from pathlib import Path
from typing import Any

from orchestrator.admin.selectors import HELP
from orchestrator.cli.dispatch import build_parser, describe, find_command, wrapped
from orchestrator.cli.registry import AUDIENCES, GROUPS, WITH_ENDPOINTS
from orchestrator.hosting.config import FILE_NAME
from orchestrator.hosting.config.example import example
from orchestrator.hosting.config.schema import schema
from raftcache.common.text.program import PROGRAM_NAME

from .api_reference import COLUMNS, api

DOCS = Path(__file__).resolve().parents[2] / "docs"
BEGIN = "<!-- generated: .venv/bin/python -m bin.references.generate -->"
EXAMPLE_LINES = 3
END = "<!-- end of the generated part -->"
_CODE = re.compile(
    r"--[a-z][a-z-]*|RAFTCACHE_[A-Z_]+|Client\.local\(\)|(bin/cluster|cluster\.yaml)\b"
)


def configuration() -> str:
    """Return the table of all settings of cluster.yaml."""
    head = "| setting | default | allowed | meaning |\n| --- | --- | --- | --- |\n"
    return head + "".join(_rows_of_settings(schema(), ""))


def _rows_of_settings(rule: dict[str, Any], path: str) -> list[str]:
    rows = []
    for name, child_rule in rule["properties"].items():
        if "properties" in child_rule:
            rows += _rows_of_settings(child_rule, f"{path}{name}.")
            continue
        meaning, _, allowed = child_rule["description"].partition(" Allowed: ")
        default = f"`{_yaml(child_rule['default'])}`" if "default" in child_rule else "none"
        cells = (f"`{path}{name}`", default, _allowed(child_rule, allowed), meaning)
        rows.append(_row(*cells))
    return rows


def _allowed(rule: dict[str, Any], described: str) -> str:
    if described:
        return described.removesuffix(".")
    if "enum" in rule:
        return ", ".join(f"`{word}`" for word in rule["enum"])
    if rule["type"] == "boolean":
        return "`true`, `false`"
    return f"{rule['minimum']:,} to {rule['maximum']:,}"


def _yaml(value: Any) -> str:
    return str(value).lower() if isinstance(value, bool) else str(value)


def commands() -> str:
    """Return an index and a section for each command, by the groups of the help page."""
    index = [
        _row(audience, group, ", ".join(map(_index_link, GROUPS[group])))
        for audience, groups in AUDIENCES.items()
        for group in groups
    ]
    parts = [
        "## Index\n",
        "Commands with \\* take `--endpoints`.\n",
        "| for | topic | commands |\n| --- | --- | --- |\n" + "".join(index),
    ]
    for group, entries in GROUPS.items():
        parts.append(f"## {group.capitalize()}\n")
        parts += [_command(name, entry.usage) for name, entry in entries.items()]
    return "\n".join(parts)


def _index_link(name: str) -> str:
    mark = "\\*" if name in WITH_ENDPOINTS else ""
    return f"[`{name}`](#{name.replace(' ', '-')}){mark}"


def _command(name: str, usage: str) -> str:
    found = find_command(name)
    parser = build_parser(name, found)
    (description, examples) = describe(found)
    first_examples = "\n".join(examples.splitlines()[:EXAMPLE_LINES])
    rows = _rows_of_arguments(_own_actions(parser))
    table = ["| argument | meaning |\n| --- | --- |\n" + "".join(rows)] if rows else []
    return "\n".join(
        [
            f"### {name}\n",
            f"`{parser.usage if rows else f'{PROGRAM_NAME} {usage}'}`\n",
            wrapped(_marked(description), COLUMNS) + "\n",
            *table,
            f"```sh example\n{first_examples}\n```\n",
        ]
    )


def _own_actions(parser: argparse.ArgumentParser) -> list[argparse.Action]:
    """Return the arguments that only this command has."""
    common = {"help", "file", "state", "endpoints", "key_file", "json"}
    return [action for action in parser._actions if action.dest not in common]  # noqa: SLF001 - argparse has no public list


def _rows_of_arguments(actions: list[argparse.Action]) -> list[str]:
    """Return a row for each argument, but one row for all arguments in the table of settings."""
    settings = configuration()
    rows = []
    flags = []
    for action in actions:
        if action.option_strings and action.help and _row(action.help) in settings:
            flags.append(f"`{action.option_strings[-1]}`")
        elif row := _option(action):
            rows.append(row)
    if flags:
        rows.append(
            _row(", ".join(flags), "the [settings](configuration.md#settings) of these names")
        )
    return rows


def _option(action: argparse.Action) -> str:
    """Return the row of an argument; empty for one that its name explains."""
    value = action.metavar or ("|".join(action.choices) if action.choices else "")
    text = " ".join([", ".join(action.option_strings), str(value)]).strip()
    if not action.help or action.help == HELP:
        return ""
    return _row(f"`{text}`", _marked(action.help.replace(HELP, "[nodes](#nodes)")))


def _row(*cells: str) -> str:
    return "| " + " | ".join(cell.replace("|", "\\|") for cell in cells) + " |\n"


def _marked(text: str) -> str:
    """Mark options and variables in a text as code, where they are not marked already."""
    parts = text.split("`")
    parts[::2] = [_CODE.sub(r"`\g<0>`", part) for part in parts[::2]]
    return "`".join(parts)


def fill(page: str, generated: str) -> str:
    """Return a page with its generated part replaced.

    Raises:
        ValueError: the page has no place for it.
    """
    before, begin, rest = page.partition(BEGIN)
    _, end, after = rest.partition(END)
    if not (begin and end):
        raise ValueError(f"the page lacks the lines {BEGIN!r} and {END!r}")
    return f"{before}{BEGIN}\n\n{generated}\n{END}{after}"


PAGES = {
    "reference/configuration.md": configuration,
    "reference/cli.md": commands,
    "reference/api.md": api,
}


def main() -> int:
    """Write the generated parts of all pages, and cluster.yaml."""
    (DOCS.parent / FILE_NAME).write_text(example(), encoding="utf-8")
    for name, generate in PAGES.items():
        path = DOCS / name
        path.write_text(fill(path.read_text(encoding="utf-8"), generate()), encoding="utf-8")
    return 0


if __name__ == "__main__":
    sys.exit(main())
