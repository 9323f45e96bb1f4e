"""What a writer may find in the cache, given the answers to its writes.

A missing key with a time to live proves nothing, since it may have been evicted. So each request
also increments a counter without a time to live, which ``volatile-lru`` never evicts. A request is
applied as a whole, so the counter reveals every acknowledged request that is lost or applied twice.
"""

from random import Random
from struct import Struct

VALUE_BYTES_MIN, VALUE_BYTES_MAX = 100, 1024 * 1024
_HEADER = Struct("<QI")
_OFFSETS = 4_096
_CONTENT = Random(0).randbytes(VALUE_BYTES_MAX + _OFFSETS)  # noqa: S311 - not a secret
COUNTER, PERMANENT, EXPIRING = "counter", "permanent", "expiring"
"""The kinds of keys. A key is named WRITER/KIND/NUMBER."""


def kind_of(key: str) -> str:
    """Return the kind of a writer's key."""
    return key.split("/")[1]


def value_of(version: int, size: int) -> bytes:
    """Return the value of a write. It begins with its version and size."""
    start = version % _OFFSETS
    return _HEADER.pack(version, size) + _CONTENT[start : start + size - _HEADER.size]


def version_of(value: bytes) -> int | None:
    """Return the version of a value, or None if the value is corrupted."""
    if len(value) < _HEADER.size:
        return None
    version, size = _HEADER.unpack_from(value)
    return int(version) if value == value_of(version, size) else None


class ExpectedValues:
    """The versions that the keys of one writer may have."""

    def __init__(self) -> None:
        self.versions: dict[str, int] = {}
        """The version of each key that was last acknowledged or read."""
        self._unanswered: dict[str, set[int]] = {}
        """The versions of writes that may take effect at any time."""

    def on_acknowledged(self, key: str, version: int) -> None:
        """Record a write that has taken effect."""
        self.versions[key] = version

    def on_unanswered(self, key: str, version: int) -> None:
        """Record a write whose outcome is unknown."""
        self._unanswered.setdefault(key, set()).add(version)

    def check(self, key: str, value: bytes | None) -> str | None:
        """Record the result of a read. Return an error message if it is unexpected."""
        expected = self.versions.pop(key, None)
        if value is None:
            is_lost = expected is not None and kind_of(key) == PERMANENT
            return f"{key} has no time to live, and is lost" if is_lost else None
        version = version_of(value)
        if version is None:
            return f"the value of {key} is damaged"
        self.versions[key] = version
        if version in self._unanswered.get(key, ()):
            self._unanswered[key].remove(version)
        elif version != expected:
            return f"{key} has version {version} instead of {expected or 'none'}"
        return None


class ExpectedCounter:
    """The values that the counter of one writer may have."""

    def __init__(self, key: str) -> None:
        self.key = key
        self.value = 0
        """The value that was last acknowledged."""
        self._unanswered = 0

    def on_unanswered(self) -> None:
        """Record an increment whose outcome is unknown."""
        self._unanswered += 1

    def check(self, value: int, *, added: int) -> str | None:
        """Record the value after an increment by ``added``. Return an error message if wrong."""
        expected, self.value = self.value + added, value
        if value < expected:
            return f"{self.key} is {value} instead of {expected}: acknowledged writes are lost"
        if value > expected + self._unanswered:
            return f"{self.key} is {value} instead of {expected}: writes were applied twice"
        self._unanswered -= value - expected
        return None
