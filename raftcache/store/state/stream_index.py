"""An index of the streams with consumer groups, so that monitoring does not scan all keys."""

from collections.abc import Iterable

from raftcache.operations import REDIS_PREFIXES
from raftcache.store.collections.values import Collection

from .containers import OrderedKeys


class StreamIndex:
    """The keys of such streams in the Redis databases. A flushed key stays until it is freed."""

    def __init__(self) -> None:
        self.ordered = OrderedKeys()
        self.keys: set[bytes] = set()
        """The same keys, for the lookup that each write makes."""

    def update(self, key: bytes, value: object) -> None:
        """Take note of the new value of a key."""
        if type(value) is not Collection or value.groups is None:
            if key in self.keys:
                self.discard([key])
        elif key not in self.keys and key.startswith(REDIS_PREFIXES):
            self.keys.add(key)
            self.ordered.add(key)

    def discard(self, keys: Iterable[bytes]) -> None:
        """Take note of keys that were removed, or were replaced by strings."""
        for key in self.keys.intersection(keys):
            self.keys.remove(key)
            self.ordered.remove(key)
