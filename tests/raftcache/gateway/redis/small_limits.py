"""A copy of the source with small limits, and data sizes at and just above these limits.

Nodes and Lua processes need the same limits as the gateway, so patching one process is not enough.
"""

import re
import shutil
from typing import NamedTuple, get_args

from raftcache.limits import KEY_BYTES_MAX
from raftcache.store.collections.actions import CollectionType
from tests.support.paths import ROOT

KIB = 1024
VALUE_BYTES = 8 * KIB
REQUEST_BYTES = 48 * KIB
NAME_BYTES = KEY_BYTES_MAX - len("redis/0/")
KEYS_MAX = 125
COMMANDS_MAX = 250
DATA_BYTES_MAX = 96 * KIB
"""The size limit for the arguments of a transaction, and also for its replies."""

COUNTS = {
    ("store/collections/actions.py", "ELEMENTS_MAX"): 20,
    ("store/apply/transactions.py", "DELETED_MAX"): 20,
    ("limits.py", "GROUP_OPS_MAX"): 120,
    ("limits.py", "RANGE_LIMIT_MAX"): 120,
    ("gateway/redis/chunking/large_transactions.py", "REQUEST_WORK_MAX"): 120,
}
"""The limits of one request. Beyond them, a command needs a large transaction."""
SIZES = {
    ("store/apply/context.py", "reply_bytes"): 24 * KIB,
    ("store/apply/result_limits.py", "BATCH_BYTES_MAX"): 24 * KIB,
    ("store/collections/outcome.py", "RESULT_BYTES_MAX"): REQUEST_BYTES,
    ("gateway/redis/limits.py", "TRANSACTION_BYTES_MAX"): DATA_BYTES_MAX,
    ("gateway/redis/limits.py", "TRANSACTION_REPLY_BYTES_MAX"): DATA_BYTES_MAX,
    ("gateway/redis/limits.py", "ELEMENT_REPLY_BYTES_MAX"): 128 * KIB,
    ("store/state/open_transactions.py", "WRITTEN_BYTES_MAX"): 128 * KIB,
}
_TRANSACTION_COUNTS = {
    ("limits.py", "TRANSACTION_KEYS_MAX"): KEYS_MAX,
    ("gateway/redis/limits.py", "TRANSACTION_COMMANDS_MAX"): COMMANDS_MAX,
}
_THRESHOLDS = {
    ("limits.py", "RANGE_LIMIT_DEFAULT"): 100,
    ("store/collections/work.py", "CHUNK_WORK"): 22,
    ("store/collections/work.py", "_ELEMENT_WORK"): dict.fromkeys(get_args(CollectionType), 4),
    ("gateway/redis/chunking/element_writes.py", "SMALL_ELEMENTS"): 10,
    ("gateway/redis/chunking/element_writes.py", "_POPPED_BYTES"): 40 * KIB,
    ("gateway/redis/chunking/key_chunks.py", "_SMALL_VALUE_BYTES"): 100,
    ("gateway/redis/chunking/large_operations.py", "KEYS_PER_CHUNK"): 15,
    ("gateway/redis/backend/database_locks.py", "POLL_SECONDS"): 0.001,
    ("gateway/redis/scripts/sandbox/prefetch/read_ahead.py", "LISTED_KEYS_MAX"): 16,
    ("gateway/redis/scripts/messages.py", "FETCH_KEYS"): 5,
}
"""Constants that are changed to fit the small limits, or only to make the tests faster."""


class Shape(NamedTuple):
    """The number of elements or keys, and the length of each element and key."""

    count: int = 2
    item_bytes: int = 4
    name_bytes: int = 0

    @property
    def is_within_limits(self) -> bool:
        """Whether every command must accept data of this shape."""
        is_storable = self.item_bytes <= VALUE_BYTES and self.name_bytes <= NAME_BYTES
        return is_storable and self.count * self.item_bytes <= DATA_BYTES_MAX


def shapes() -> list[Shape]:
    """Return a small shape, followed by the shapes at each limit and just above it."""
    found = [Shape()]
    for excess in (0, 1):
        found += [Shape(limit + excess) for limit in COUNTS.values()]
        found += [
            Shape(limit // VALUE_BYTES + excess, VALUE_BYTES - 200) for limit in SIZES.values()
        ]
        found += [Shape(1, VALUE_BYTES + excess), Shape(name_bytes=NAME_BYTES + excess)]
    return list(dict.fromkeys(found))


def copy_with_small_limits(folder):
    """Copy the source to a folder, and change its constants."""
    for package in ("raftcache", "orchestrator"):
        shutil.copytree(ROOT / package, folder / package)
    for (module, name), value in (COUNTS | SIZES | _TRANSACTION_COUNTS | _THRESHOLDS).items():
        path = folder / "raftcache" / module
        text, count = re.subn(rf"(?m)^( *{name}: \w+ = ).*", rf"\g<1>{value}", path.read_text())
        assert count == 1, f"{module} does not define {name}"
        path.write_text(text)
