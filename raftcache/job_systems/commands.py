"""Recognizes the connections of job libraries by their commands, in any database.

A command shows a library by a key or a payload that other programs do not use. A cache, a lock and
a queue of an unknown program must not be mistaken for one, because their commands would then wait
through an outage.
"""

import re
from collections.abc import Sequence
from typing import Final

from .libraries import LIBRARIES, any_of
from .queues import is_bookkeeping

PAYLOAD_END_BYTES: Final = 32 * 1024
"""How much of the end of an argument is searched. The libraries put their fields after the job's
own arguments, and Sidekiq adds an error message of up to 10,000 characters after those."""

_OWN_KEYS: Final = any_of(library.own_keys for library in LIBRARIES)
_SCRIPT_KEY: Final = 3
"""The position of the first key of a script."""


def _patterns_by_command() -> dict[str, list[dict[int, re.Pattern[bytes]]]]:
    patterns = {name: [{_SCRIPT_KEY: _OWN_KEYS}] for name in ("eval", "evalsha")}
    for library in LIBRARIES:
        for names, arguments in library.commands:
            compiled = {position: re.compile(text) for position, text in arguments.items()}
            for name in names.split():
                patterns.setdefault(name, []).append(compiled)
    return patterns


_PATTERNS: Final = _patterns_by_command()
_find_own_key: Final = _OWN_KEYS.search


def shows_library(name: str, arguments: Sequence[bytes]) -> bool:
    """Return whether a command shows a job library. Every command of a cache is tested."""
    if len(arguments) > 1 and _find_own_key(arguments[1]):
        return True
    return name in _PATTERNS and any(_matches(each, arguments) for each in _PATTERNS[name])


def is_job(name: bytes, element: bytes) -> bool:
    """Return whether a popped element is the job of a library, and not a reply or a token."""
    is_of_library = shows_library("lpush", (b"LPUSH", name, element))
    return is_of_library and not is_bookkeeping(name, lambda _library: True)


def _matches(pattern: dict[int, re.Pattern[bytes]], arguments: Sequence[bytes]) -> bool:
    for position, expression in pattern.items():
        if position >= len(arguments):
            return False
        argument = arguments[position]
        if not expression.search(argument, len(argument) - PAYLOAD_END_BYTES):
            return False
    return True
