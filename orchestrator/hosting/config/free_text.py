"""Finds free text, such as a caption, whose punctuation YAML takes for its own syntax.

``names`` are the settings that have such text.
"""

import re
from collections.abc import Collection, Sequence

_CUT = re.compile(r"""[ \t]#(?:\S| +\d)|[ \t]*,(?!\s*(?:["']?\w+["']? *:|[}#]))""")
"""What cuts an unquoted text short: one space and #word or # 2, or a comma before no setting."""
_COMPLETE = re.compile(r"""\s*(?:"(?:[^"\\]|\\.)*"|'(?:[^']|'')*'|[>|][+-]?)\s*(?:[,}#]|$)""")
"""A text in quotes, or the head of a block."""


def advise_quotes(name: str) -> str:
    """Return the advice for a setting whose text was misread."""
    return f'put the whole text in quotes, as in {name}: "Look: one, two"'


def is_cut_at(text: str, end: int) -> bool:
    """Return whether the author meant an unquoted text to go on, which for YAML ends at ``end``."""
    return bool(_CUT.match(text, end))


def find_setting(line: str, names: Collection[str]) -> re.Match[str] | None:
    """Find the first of these settings in a line; its name is group 1."""
    pattern = rf"(?:^[\s-]*|[{{,]\s*)({'|'.join(names)}):"
    return re.search(pattern, line) if names else None


def advice_near(lines: Sequence[str], numbers: Collection[int], names: Collection[str]) -> str:
    """Return advice if one of the lines with these numbers has free text without proper quotes."""
    for number in numbers:
        line = lines[number - 1] if number <= len(lines) else ""
        if (found := find_setting(line, names)) and not _COMPLETE.match(line, found.end()):
            return f"; in line {number}, {advise_quotes(found[1])}"
    return ""
