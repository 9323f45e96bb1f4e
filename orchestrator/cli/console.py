"""Output of commands: results on stdout, progress and errors on stderr."""

import contextlib
import errno
import json
import os
import re
import shutil
import sys
from collections.abc import Sequence
from typing import Any

from raftcache.common.text.program import PROGRAM_NAME

SCHEMA = 1

closed_streams: set[str] = set()
"""Which standard streams were closed at the start. They lead to /dev/null now."""

ROLE_COLOURS = {"leader": "blue", "candidate": "magenta", "pre_candidate": "cyan"}
"""As on the live page and in reports."""
_COLOURS = {
    "red": "31",
    "green": "32",
    "yellow": "33",
    "blue": "1;34",
    "magenta": "35",
    "cyan": "36",
    "dim": "2",
    "bold": "1",
}
_COLOUR_CODE = re.compile(r"\033\[[0-9;]*m")
_PIPE_COLUMNS = 80


class Console:
    """Prints for one command. ``as_json`` makes stdout a document."""

    def __init__(self, verb: str, *, as_json: bool) -> None:
        self.verb = verb
        self.as_json = as_json
        self._coloured = (
            sys.stdout.isatty()
            and not os.environ.get("NO_COLOR")
            and os.environ.get("TERM") != "dumb"
        )

    def say(self, text: str = "") -> None:
        """Print a line of the result, except with ``--json``."""
        if not self.as_json:
            sys.stdout.write(text + "\n")

    def say_wrapped(self, text: str) -> None:
        """Print a line. If it is too long for the terminal, break it between words."""
        if not has_width():
            self.say(text)
            return
        width = columns()
        line = ""
        for word in re.findall(r" *[^ ]+", text):
            if line and len(_COLOUR_CODE.sub("", line + word)) > width:
                self.say(line)
                line = f"    {word.lstrip()}"
            else:
                line += word
        self.say(line)

    def say_problems(self, problems: Sequence[str]) -> None:
        """Print the paragraph with which a screen begins if the user must know something."""
        for problem in problems:
            self.say_wrapped(self.paint(problem, "yellow"))
        if problems:
            self.say()

    def say_warning(self, warning: str) -> None:
        """Print a warning as a paragraph. Its further lines are to be copied, and stay whole."""
        text, *lines = warning.splitlines()
        self.say()
        self.say_wrapped(f"{self.paint('warning', 'yellow')}: {text}")
        for line in lines:
            self.say(line)

    def say_now(self, text: str) -> None:
        """Print a line and flush it. It is lost if the disk is full."""
        try:
            self.say(text)
            sys.stdout.flush()
        except OSError as error:
            if error.errno not in {errno.ENOSPC, errno.EDQUOT}:
                raise

    def note(self, text: str) -> None:
        """Print a message to stderr.

        If that fails the command continues: an unfinished command would be worse than a missing
        message.
        """
        with contextlib.suppress(OSError):
            self._write_error(text)

    def _write_error(self, text: str) -> None:
        try:
            sys.stderr.write(f"{text}\n")
            sys.stderr.flush()
        except OSError:
            # discard what is in the buffer, and later messages
            nowhere = os.open(os.devnull, os.O_WRONLY)
            os.dup2(nowhere, sys.stderr.fileno())
            os.close(nowhere)
            raise

    def document(self, *, ok: bool = True, **fields: Any) -> None:
        """Print the result as JSON, only with ``--json``."""
        if self.as_json:
            sys.stdout.write(json.dumps({"schema": SCHEMA, "verb": self.verb, "ok": ok, **fields}))
            sys.stdout.write("\n")
            sys.stdout.flush()

    def record(self, **fields: Any) -> None:
        """Print one of many results as a line of JSON, at once."""
        print(json.dumps({"schema": SCHEMA, **fields}, default=str), flush=True)

    def error(self, code: str, message: str, hint: str, exit_code: int, **more: Any) -> None:
        """Print an error and what helps. ``more`` has further fields for JSON."""
        if self.as_json:
            self.document(
                ok=False, error=code, message=message, hint=hint, exit_code=exit_code, **more
            )
            return
        lines = [f"{PROGRAM_NAME}: {message}", *(f"  {line}" for line in hint.splitlines())]
        try:
            self._write_error("\n".join(lines))
        except BrokenPipeError:
            raise
        except OSError:
            return  # the exit code reports it

    def paint(self, text: str, colour: str) -> str:
        """Colour a text on a terminal; without a colour, return it unchanged."""
        return f"\033[{_COLOURS[colour]}m{text}\033[0m" if self._coloured and colour else text

    def table(
        self,
        head: Sequence[str],
        rows: Sequence[Sequence[str]],
        right: str,
        *,
        optional: Sequence[str] = (),
    ) -> None:
        """Print rows in columns.

        ``right`` has an ``r`` for each column that is aligned to the right. The columns with
        the titles in ``optional`` are left out, in that order, while the table is too wide.

        Colours are written as ``(colour)text`` in a cell, so that they don't count for the width.
        """
        lines = [[("dim", cell) for cell in head]]
        lines += [[_split_colour(cell) for cell in row] for row in rows]
        widths = [max(len(text) for _, text in column) for column in zip(*lines, strict=True)]
        shown = dict(enumerate(widths))
        for title in optional:
            if sum(shown.values()) + 2 * (len(shown) - 1) > columns():
                del shown[head.index(title)]
        for line in lines:
            cells = [
                self.paint(text.rjust(width) if side == "r" else text.ljust(width), colour)
                for (colour, text), width, side in zip(line, widths, right, strict=True)
            ]
            self.say("  ".join(cells[column] for column in shown).rstrip())


def agrees(question: str) -> bool:
    """Ask the user. Ctrl-C and the end of the input mean no."""
    print(f"{question} [y/N] ", end="", flush=True)
    try:
        answer = sys.stdin.readline() if sys.stdin else ""
    except KeyboardInterrupt:
        answer = ""
    if not answer:
        print(flush=True)
    return answer.strip().lower() in ("y", "yes")


def has_width() -> bool:
    """Return whether long lines would be broken: the output is for a terminal."""
    return sys.stdout.isatty() or "COLUMNS" in os.environ


def columns() -> int:
    """Return the width of the terminal."""
    return shutil.get_terminal_size((_PIPE_COLUMNS, 0)).columns


def printable(data: bytes) -> str:
    """Return bytes as text for a terminal, with control characters escaped."""
    text = data.decode("utf-8", "backslashreplace")
    return "".join(
        char if char.isprintable() or char in "\n\t" else _escaped(char.encode()) for char in text
    )


def _escaped(data: bytes) -> str:
    return "".join(f"\\x{byte:02x}" for byte in data)


def one_line(data: bytes, *, characters_max: int | None = None) -> str:
    """Return bytes as one line of text, truncated to ``width`` characters."""
    # Decode only what is shown: a value may have a megabyte.
    seen = data if characters_max is None else data[: 4 * characters_max]
    shown = printable(seen).replace("\n", "\\n").replace("\t", "\\t")
    if characters_max is None or (len(shown) <= characters_max and len(seen) == len(data)):
        return shown
    return f"{shown[:characters_max]}… ({len(data):,} bytes)"


def as_json_value(data: bytes) -> Any:
    """Return bytes for JSON: a string, or ``{"b64": …}``."""
    try:
        return data.decode("utf-8")
    except UnicodeDecodeError:
        import base64

        return {"b64": base64.b64encode(data).decode("ascii")}


def _split_colour(cell: str) -> tuple[str, str]:
    """Return the colour and the text of a cell."""
    if not cell.startswith("("):
        return "", cell
    colour, _, text = cell[1:].partition(")")
    return colour, text
