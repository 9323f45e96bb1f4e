"""Reads the commands in the fenced blocks of the documentation.

``sh`` blocks are run in their order. In ``console`` blocks a command begins with a dollar, and its
output follows; ``...`` stands for any lines. Blocks marked ``example`` are not run, because they
need a network, another program, or minutes. A ``yaml`` block that begins with a file name is
written to that file.
"""

import re
import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from tests.support.paths import ROOT

PAGES = [ROOT / "README.md", *sorted((ROOT / "docs").rglob("*.md"))]
BLOCK = re.compile(r"^ *```(sh|console)( example)?\n(.*?)^ *```$", re.MULTILINE | re.DOTALL)
FILE = re.compile(r"^```yaml\n# (\S+\.yaml)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
_OPERATORS = frozenset("();<>|&")


class Block(NamedTuple):
    """A fenced block of a page."""

    is_transcript: bool
    is_run: bool
    text: str


def blocks(page: Path) -> list[Block]:
    """Return all blocks with commands."""
    found = BLOCK.findall(page.read_text(encoding="utf-8"))
    return [Block(kind == "console", not example, text) for kind, example, text in found]


def files(page: Path) -> list[tuple[str, str]]:
    """Return name and text of each file that a page shows."""
    return FILE.findall(page.read_text(encoding="utf-8"))


def steps(transcript: str) -> Iterator[tuple[str, str]]:
    """Return each command of a transcript with its output."""
    for step in re.split(r"^\$ ", transcript, flags=re.MULTILINE)[1:]:
        command, _, output = step.partition("\n")
        yield command, output


def calls(page: Path) -> Iterator[list[str]]:
    """Return the arguments of each `bin/cluster` in the blocks of a page, run or not."""
    for block in blocks(page):
        lines = [command for command, _ in steps(block.text)] if block.is_transcript else []
        for line in lines or block.text.replace("\\\n", " ").splitlines():
            words: list[str] = []
            for word in [*_words(line), ";"]:
                if set(word) <= _OPERATORS:
                    if words[:1] == ["bin/cluster"]:
                        yield words[1:]
                    words = []
                else:
                    words.append(word)


def _words(line: str) -> list[str]:
    lexer = shlex.shlex(line, posix=True, punctuation_chars=True)
    lexer.whitespace_split = True
    return list(lexer)


def programs(page: Path, language: str = "python") -> list[str]:
    """Return the programs that a page shows in a language."""
    block = rf"^```{language}\n(.*?)^```$"
    return re.findall(block, page.read_text(encoding="utf-8"), re.MULTILINE | re.DOTALL)
