"""The common prefix of keys. Python 3.15 deprecates ``os.path.commonprefix``."""

from collections.abc import Sequence


def common_prefix(keys: Sequence[bytes]) -> bytes:
    """Return the longest prefix that all these keys have. There must be at least one key."""
    first, last = min(keys), max(keys)
    for position, byte in enumerate(first):
        if byte != last[position]:
            return first[:position]
    return first
