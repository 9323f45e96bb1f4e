"""Formats paths, typed text and numbers for messages and for the commands that these suggest."""

import os
import re
import shlex
from pathlib import Path


def shell_word(text: object) -> str:
    """Quote a path or other text as one argument of a shell command."""
    return shlex.quote(str(text))


def from_here(path: Path | str) -> str:
    """Return a path below the working directory as a relative path, any other one unchanged."""
    try:
        relative = os.path.relpath(path)
    except FileNotFoundError:  # the working directory was deleted
        return str(path)
    return str(path) if relative.startswith("..") else relative


def counted(count: int, noun: str) -> str:
    """Return a number with its noun: 1 node, 3 nodes."""
    return f"{count:,} {noun}{'' if count == 1 else 's'}"


def shorten(text: str) -> str:
    """Shorten a text for messages."""
    text = hide_passwords(text, [text])  # A truncated URL would not be recognized later.
    return text if len(text) <= 40 else text[:37] + "..."


def hide_passwords(text: str, arguments: list[str]) -> str:
    """Remove the credentials of URLs from a text that may quote these arguments."""
    for argument in arguments:
        for secret in re.findall(r":/+.*@|password=[^&]+", argument, re.DOTALL):
            hidden = "password=***" if secret.startswith("password=") else "://***@"
            as_path = secret.replace("//", "/")
            for spelling in (secret, repr(secret)[1:-1], as_path):
                text = text.replace(spelling, hidden)
    return text


def describe_collection(kind: str, length: int) -> str:
    """Return what is shown in the place of the value of a collection."""
    return f"({kind} with {counted(length, 'element')})"
