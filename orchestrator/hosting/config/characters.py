"""Turns a file into text, and detects characters that look like ASCII but are not."""

import io
import json
import unicodedata

from .yaml_tree import Mark, Problem


def text_of(data: bytes) -> str:
    """Decode UTF-8, UTF-16 or UTF-32, with plain line ends. Invalid bytes become U+FFFD."""
    return io.TextIOWrapper(io.BytesIO(data), json.detect_encoding(data), "replace").read()


def unusual_character(text: str, start: Mark) -> Problem | None:
    """Find the first non-ASCII character that looks like an ASCII one, in a text at ``start``.

    Word processors insert such characters, for example typographic quotation marks.
    """
    for column, character in enumerate(text, start.column):
        if character.isascii():
            continue
        plain = _plain(character)
        if plain is not None:
            name = unicodedata.name(character, "a character without a name").lower()
            message = f"U+{ord(character):04X} ({name}) is not allowed here; {plain}"
            return Problem(Mark(start.line, column), message)
    return None


def _plain(character: str) -> str | None:
    """Return how to replace a character; None if it does not look like an ASCII one."""
    category = unicodedata.category(character)
    if category == "Zs":
        return "type a plain space"
    if category == "Cf":  # it has no width
        return "delete it, though it can't be seen"
    if category == "Pd" or character == "\N{MINUS SIGN}":
        return "type a plain -"
    name = unicodedata.name(character, "")
    if "QUOTATION MARK" in name:
        return 'type a plain "' if "DOUBLE" in name else "type a plain '"
    same = unicodedata.normalize("NFKC", character)
    return f"type a plain {same}" if len(same) == 1 and same.isascii() else None
