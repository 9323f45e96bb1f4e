"""Checks a YAML tree by a table of settings, and reports problems with their positions.

Each value has a :data:`Check`. Conditions between several values are left to the caller.
"""

import difflib
import re
import unicodedata
from collections.abc import Callable, Collection, Iterable
from pathlib import Path
from typing import Any, TypeAlias

import msgspec

from ...display import counted, shorten
from ...errors import BadConfiguration, file_error
from ...units import parse_duration_ms, parse_size_bytes, write_size
from .characters import unusual_character
from .yaml_tree import MalformedText, Mapping, Mark, Node, Problem, Scalar, Sequence

PROBLEMS_SHOWN_MAX = 20
"""About one screen."""

Check: TypeAlias = Callable[[Scalar], Any]
"""Converts a scalar; raises ``ValueError`` with the reason."""


class Rule(msgspec.Struct, frozen=True):
    """A check with its JSON Schema."""

    check: Check
    schema: dict[str, Any]
    """The allowed values; bounds of values with a unit are in the description."""
    write: Callable[..., Any] = lambda value: value
    """Formats the values of all fields as in the file."""
    takes_list: bool = False
    """Whether the value can be a list, which is checked as a text with commas."""
    is_free_text: bool = False
    """Whether characters that only look like ASCII are allowed."""

    def __call__(self, value: Scalar) -> Any:
        """Check a value."""
        return self.check(value)


Entry: TypeAlias = "tuple[Check, tuple[str, ...]] | dict[str, Any]"
"""The check of a value with the fields that it sets, or the table of a section."""

_LIST_ADVICE = {
    "nodes": ", the number of nodes, such as `nodes: 3`. They are called n1, n2, n3 and so on. "
    "Hosts for `render` are listed after `hosts:`"
}
"""What to write for a setting that looks as if it took a list."""


class SpecReader:
    """Collects the values and problems of a tree."""

    def __init__(self) -> None:
        self.values: dict[str, Any] = {}
        self.marks: dict[str, Mark] = {}  # positions of the values
        self.problems: list[Problem] = []
        self.warnings: list[Problem] = []

    def problem(self, mark: Mark, message: str) -> None:
        """Add a problem."""
        self.problems.append(Problem(mark, message))

    def mapping(self, node: Mapping, path: str, table: "dict[str, Entry]") -> None:
        """Check the settings of a mapping; ``path`` is the prefix of their names in messages."""
        for name, (mark, value) in node.items.items():
            entry = table.get(name)
            if entry is None:
                self.problems.append(problem_with(mark, name, _unknown_setting(name, path, table)))
            elif isinstance(entry, dict):
                self.section(value, f"{path}{name}", entry)
            else:
                self.leaf(value, f"{path}{name}", entry)

    def section(self, value: Node, path: str, table: "dict[str, Entry]") -> None:
        """Check a section, which may be empty."""
        if isinstance(value, Mapping):
            self.mapping(value, f"{path}.", table)
        elif not (isinstance(value, Scalar) and value.text == "" and not value.quoted):
            message = f"{path}: expected settings: {', '.join(table)}"
            text = value.text if isinstance(value, Scalar) else ""
            self.problems.append(problem_with(value.mark, text, message))

    def leaf(self, value: Node, path: str, entry: tuple[Check, tuple[str, ...]]) -> None:
        """Check and store a single value."""
        check, fields = entry
        if isinstance(value, Sequence) and isinstance(check, Rule) and check.takes_list:
            # No rule accepts "{...}", so an item that is no single value is refused.
            texts = [item.text if isinstance(item, Scalar) else "{...}" for item in value.items]
            value = Scalar(value.mark, ",".join(texts), quoted=True)
        if not isinstance(value, Scalar):
            self.problem(value.mark, f"{path}: expected a single value{_LIST_ADVICE.get(path, '')}")
            return
        try:
            found = check(value)
        except ValueError as error:
            message = f"{path}: {error}"
            suspect = "" if isinstance(check, Rule) and check.is_free_text else value.text
            self.problems.append(problem_with(value.mark, suspect, message, quoted=value.quoted))
            return
        for field, part in zip(fields, found if len(fields) > 1 else (found,), strict=True):
            self.values[field] = part
            self.marks[field] = value.mark


def problem_with(mark: Mark, text: str, message: str, *, quoted: bool = False) -> Problem:
    """Return the problem of a text; an unusual character in it replaces the message."""
    return unusual_character(text, Mark(mark.line, mark.column + quoted)) or Problem(mark, message)


def _unknown_setting(name: str, path: str, table: "dict[str, Entry]") -> str:
    """Return the message for an unknown setting, with the most similar known one."""
    known = list(table)
    near = difflib.get_close_matches(name[:40].lower().replace("-", "_"), known, n=1)
    section = _section_with(name, table)
    guess = f"; did you mean `{near[0]}`?" if near else "."
    if section:
        guess = f"; write it below `{section}:`, indented."
    where = f"in `{path[:-1]}`" if path else "here"
    return f"unknown setting `{path}{shorten(name)}`{guess} Allowed {where}: {', '.join(known)}"


def _section_with(name: str, table: "dict[str, Entry]") -> str:
    """Return the section of a setting that was written outside of it, or as `section.name`."""
    sections = {section: entry for section, entry in table.items() if isinstance(entry, dict)}
    named, _, last = name.rpartition(".")
    found = (
        section for section, entry in sections.items() if last in entry and named in {"", section}
    )
    return next(found, "")


def read_file(path: Path) -> bytes:
    """Read a file with settings, or raise ``BadConfiguration``."""
    try:
        return path.read_bytes()
    except OSError as error:
        error.filename, error.strerror = path, f"can't be read: {error.strerror}"
        raise file_error(error) from error


def parse_file(data: bytes, name: str, free_text: Collection[str] = ()) -> Node | None:
    """Parse the content of the file ``name``, or raise ``BadConfiguration``."""
    from .yaml_text import parse  # noqa: PLC0415 - `wait` and `schema` need no parser

    try:
        return parse(data, free_text)
    except MalformedText as error:
        raise configuration_error(name, [error.problem]) from error


def configuration_error(name: str, problems: Iterable[Problem]) -> BadConfiguration:
    """Return an error with the first problems of a file, a line each."""
    ordered = sorted(problems, key=lambda problem: problem.mark)
    lines = [format_problem(name, problem) for problem in ordered[:PROBLEMS_SHOWN_MAX]]
    if rest := len(ordered) - len(lines):
        lines.append(f"{name}: {counted(rest, 'more problem')}; correct those above first")
    return BadConfiguration("\n".join(lines))


def format_problem(name: str, problem: Problem) -> str:
    """Format a problem as ``file:line:column: message``."""
    return f"{name}:{problem.mark.line}:{problem.mark.column}: {problem.message}"


def integer(low: int, high: int, why: str = "") -> Rule:
    """Return the check of an integer; ``why`` follows the bounds in messages."""

    def check(value: Scalar) -> int:
        text = value.text.strip().replace("_", "")
        expected = f"expected a whole number from {low} to {high}{why}"
        if not text:
            raise ValueError(f"the value is missing; {expected}")
        if not value.quoted and text.lower() in _BOOLEANS:
            raise ValueError(f"'{value.text}' is a boolean in YAML; {expected}")
        if not re.fullmatch(r"-?[0-9]{1,18}", text, re.ASCII):
            raise ValueError(f"'{shorten(value.text)}' is not allowed; {expected}")
        if not low <= int(text) <= high:
            raise ValueError(f"{text} is not allowed; {expected}")
        return int(text)

    return Rule(check, {"type": "integer", "minimum": low, "maximum": high})


_NUMBER = r"[0-9]+(\.[0-9]+)? ?"
DURATION_PATTERN = f"{_NUMBER}(ms|s|m|h)"
SIZE_PATTERN = f"{_NUMBER}(B|KiB|MiB|GiB|TiB|kB|KB|MB|GB|TB)"


def quantity(low_text: str, high_text: str, allowed: str = "") -> Rule:
    """Return the check of a size or a duration, whichever its bounds are.

    ``allowed`` replaces the advice in messages, which names the bounds.
    """
    is_size = low_text.endswith("B")
    parse_text = parse_size_bytes if is_size else parse_duration_ms
    low, high = parse_text(low_text), parse_text(high_text)
    allowed = allowed or f"use {low_text} to {high_text}"

    def check(value: Scalar) -> int:
        amount = parse_text(value.text)
        if not low <= amount <= high:
            raise ValueError(f"{value.text} is not allowed; {allowed}")
        return amount

    pattern = SIZE_PATTERN if is_size else DURATION_PATTERN
    schema = {"type": "string", "pattern": f"^{pattern}$", "description": allowed}
    return Rule(check, schema, write_size if is_size else "{}ms".format)


def printable_text(low: int, high: int) -> Rule:
    """Return the check of a line of free text, with bounds for its length."""

    def check(value: Scalar) -> str:
        text = " ".join(value.text.split())
        expected = f"expected {low} to {high} printable characters"
        if not low <= len(text) <= high:
            raise ValueError(f"{expected}, not {len(text)}")
        for character in text:
            if unicodedata.category(character) in {"Cc", "Cs"}:
                raise ValueError(f"{expected}; U+{ord(character):04X} is not printable")
        return text

    return Rule(check, {"type": "string", "minLength": low, "maxLength": high}, is_free_text=True)


def choice(*words: str) -> Rule:
    """Return the check of one word out of several."""

    def check(value: Scalar) -> str:
        if value.text in words:
            return value.text
        near = difflib.get_close_matches(value.text.lower()[:40], words, n=1)
        guess = f"did you mean {near[0]}? " if near else ""
        raise ValueError(f"'{shorten(value.text)}' is not allowed; {guess}use {' or '.join(words)}")

    return Rule(check, {"enum": list(words)})


_BOOLEANS = {"true": True, "yes": True, "on": True, "false": False, "no": False, "off": False}


def _truth(value: Scalar) -> bool:
    found = _BOOLEANS.get(value.text.strip().lower())
    if found is None:
        raise ValueError(f"'{shorten(value.text)}' is not allowed; use true or false")
    return found


boolean = Rule(_truth, {"type": "boolean"})
"""Checks a truth value."""

_NAME = "[A-Za-z0-9][A-Za-z0-9_-]{0,31}"


def _plain_name(value: Scalar) -> str:
    if not value.quoted and value.text.lower() in _BOOLEANS:
        raise ValueError(f"'{value.text}' is a boolean in YAML; put it in quotes if it is a name")
    if not re.fullmatch(_NAME, value.text, re.ASCII):
        raise ValueError(
            f"'{shorten(value.text)}' is not allowed; use 1 to 32 letters (a-z), digits, - and _, "
            "a letter or digit first"
        )
    return value.text


plain_name = Rule(
    _plain_name,
    {"type": "string", "pattern": f"^{_NAME}$", "description": "use 1 to 32 characters"},
)
"""Checks a name that can be part of a file name."""
