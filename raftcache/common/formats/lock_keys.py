"""Recognises the key that records the last holder of a lock with a lock delay."""

import re
from typing import Final

DELAY_FOLDER: Final = b"lock-held/"


def is_delay_key(key: bytes, stored: bytes) -> bool:
    """Return whether a key is the marker that makes a lock's next holder wait for the delay.

    ``key`` includes the namespace. The marker's value, ``stored``, is the key of the last holder in
    the same namespace. This rule is part of command version 7, so it must not change.
    """
    starts = [match.start() for match in re.finditer(DELAY_FOLDER, key)]
    return any(stored.startswith(key[:start] + b"lock/") for start in starts)
