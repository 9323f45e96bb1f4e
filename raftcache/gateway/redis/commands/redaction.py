"""Keeps passwords out of errors and of the slow log."""

import re
from typing import Final

from .plans import Arguments

REDACTED: Final = b"(redacted)"
SHOWN_BYTES: Final = 128
"""How much of an argument is shown."""

_CREDENTIAL: Final = re.compile(
    rb"(?i)auth(?!or)|pass(?:\b|w|phrase)|secret|token|\b(?:acl|migrate)\b|://[^/\s]*:[^/\s]*@"
)
_FIRST_WORD: Final = re.compile(rb"\S*")


def mentions_credential(argument: bytes) -> bool:
    """Return whether an argument's start suggests a password, there or in a later argument."""
    return _CREDENTIAL.search(argument, 0, 4 * SHOWN_BYTES) is not None


def first_word(name: bytes) -> bytes:
    """Return a command name up to its first white space.

    A client may wrongly send ``AUTH secret`` as a single argument, and only ``AUTH`` may be shown.
    """
    word: bytes = _FIRST_WORD.findall(name, 0, SHOWN_BYTES)[0]
    return word


def redact_unknown(argument: bytes) -> bytes:
    """Hide an argument whose meaning is unknown, unless it is too short to be a password."""
    return argument if len(argument) <= 1 else REDACTED


def harmless_arguments(arguments: Arguments) -> Arguments:
    """Return the first arguments of an unknown command, up to one that may be a password."""
    harmless: Arguments = []
    for argument in map(redact_unknown, arguments[1:SHOWN_BYTES]):
        harmless.append(argument)
        if argument == REDACTED:
            break
    return harmless
