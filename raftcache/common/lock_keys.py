"""The key in which a lock with a delay names its last holder, for clients and nodes."""

import re
from typing import Final

DELAY_FOLDER: Final = b"lock-held/"


def is_delay_key(key: bytes, stored: bytes) -> bool:
    """Return whether a whole key tells the next holder of a lock that it has to wait.

    Its value is the key of the last holder, in the same namespace. This is part of version 7 of
    the commands.
    """
    starts = [match.start() for match in re.finditer(DELAY_FOLDER, key)]
    return any(stored.startswith(key[:start] + b"lock/") for start in starts)
