"""Keeps passwords out of errors and of the slow log."""

import re
from difflib import get_close_matches
from typing import Final

from .plans import Arguments

REDACTED: Final = b"(redacted)"
SHOWN_BYTES: Final = 128
"""How much of an argument is shown."""

_CREDENTIAL: Final = re.compile(
    rb"(?i)auth(?!or)|pass(?:\b|w|phrase)|secret|token|\b(?:acl|migrate)\b|://[^/\s]*:[^/\s]*@"
)
_PASSWORD_BYTES_MIN: Final = 6
_WITH_PASSWORDS: Final = ("acl", "auth", "config", "hello", "migrate")
_FIRST_WORD: Final = re.compile(rb"\S*")


def mentions_credential(argument: bytes) -> bool:
    """Return whether the start of an argument may contain a password, or may precede one."""
    return _CREDENTIAL.search(argument, 0, 4 * SHOWN_BYTES) is not None


def first_word(name: bytes) -> bytes:
    """Return the name of a command without the arguments that a client has wrongly joined to it."""
    word: bytes = _FIRST_WORD.findall(name, 0, SHOWN_BYTES)[0]
    return word


def harmless_arguments(arguments: Arguments) -> Arguments:
    """Return the first arguments of an unknown command, up to one that may be a password."""
    name = first_word(arguments[0]).lower().decode(errors="replace")
    if mentions_credential(arguments[0]) or get_close_matches(name, _WITH_PASSWORDS):
        return [REDACTED] if len(arguments) > 1 else []
    harmless: Arguments = []
    for argument in arguments[1:SHOWN_BYTES]:
        if len(argument) >= _PASSWORD_BYTES_MIN or mentions_credential(argument):
            return [*harmless, REDACTED]
        harmless.append(argument)
    return harmless
