"""The replies to the operation ``inspect``, and how keys form folders. For nodes and tools."""

import re
from os.path import commonprefix
from typing import Final
from urllib.parse import unquote_to_bytes

import msgspec

SLOW_MS: Final = 10
"""A request is slow if a node has needed this long for it."""
LOCK_KINDS: Final = (b"lock", b"semaphore", b"election")
LOCK_KEY: Final = re.compile(rb"(%b)/(/?[^/]+)/[0-9a-f]+-[0-9a-f]+\Z" % b"|".join(LOCK_KINDS))
"""The end of the key of a client that holds a place or waits for one: the kind and the name."""

_SEPARATOR: Final = re.compile(rb"[/:]")
_QUEUE: Final = re.compile(rb"(.*)queue/(/?[^/]+)/", re.DOTALL)


def folder_of(prefix: bytes, key: bytes) -> bytes:
    """Return the folder directly below ``prefix`` that contains a key; empty if there is none.

    A folder is a prefix that ends with ``/`` or ``:``.
    """
    found = _SEPARATOR.search(key, len(prefix))
    return key[: found.end()] if found else b""


def common_folder(first: bytes, last: bytes) -> bytes:
    """Return the deepest folder that contains two keys, and so all keys between them."""
    common = first if first == last else commonprefix([first, last]) or b""  # noqa: RUF071 - no paths
    return common[: max(common.rfind(b"/"), common.rfind(b":")) + 1]


def recipe_name(folder: bytes) -> bytes:
    """Return the name of a lock or a queue, given the part of its keys that stands for it."""
    return unquote_to_bytes(folder[1:]) if folder.startswith(b"/") else folder


class QueueName(msgspec.Struct, frozen=True):
    """The name of a work queue, and the prefix of its namespace."""

    name: bytes
    namespace: bytes


def queue_name(prefix: bytes) -> QueueName | None:
    """Return the work queue with this prefix; None: it is not the prefix of one."""
    found = _QUEUE.fullmatch(prefix)
    return found and QueueName(recipe_name(found[2]), found[1])


class Usage(msgspec.Struct):
    """The memory of some keys with a prefix, as ``cache.max_bytes`` counts it."""

    prefix: bytes
    keys: int = 0
    size_bytes: int = msgspec.field(default=0, name="bytes")
    expiring_bytes: int = 0
    evictable_bytes: int = 0
    pinned_bytes: int = 0
    bound_bytes: int = 0

    def add(self, other: "Usage") -> None:
        """Count the keys of ``other`` too."""
        for name in self.__struct_fields__[1:]:
            setattr(self, name, getattr(self, name) + getattr(other, name))


class KeySize(msgspec.Struct, frozen=True, omit_defaults=True):
    """The memory of a key. ``ttl_ms`` is None if it does not expire."""

    key: bytes
    size_bytes: int = msgspec.field(name="bytes")
    ttl_ms: int | None
    type: str = "string"
    length: int | None = None
    """The number of elements of a collection."""
    queue: QueueName | None = None
    """The work queue whose keys are summed up. Then ``key`` is its prefix."""


class MemoryPage(msgspec.Struct, frozen=True):
    """The memory of the keys up to ``next``; None: up to the last one."""

    folders: list[Usage]
    """In the order of keys. Each has the deepest folder that contains its keys."""
    direct: Usage
    """The keys that are in no folder below the prefix."""
    largest: list[KeySize]
    """The largest keys, and the sum of each work queue, which the next page may continue."""
    count: int | None
    """How many keys have the prefix; only in the first page."""
    next: bytes | None
    used_bytes: int
    """Of the whole cache, like the next two."""
    max_bytes: int
    eviction: str


class KeyCount(msgspec.Struct, frozen=True, omit_defaults=True):
    """How often a key was used."""

    key: bytes
    count: int
    queue: QueueName | None = None
    """The work queue whose keys are summed up. Then ``key`` is its prefix."""


class Sample(msgspec.Struct, frozen=True):
    """The operations on single keys that a node has executed during a sample."""

    reads: int
    writes: int
    most_read: list[KeyCount]
    most_written: list[KeyCount]


class SlowRequest(msgspec.Struct, frozen=True):
    """A slow request. If it has many operations, ``op`` and ``key`` are those of a large one."""

    unix_ms: int
    """When it was answered. A node sends how long ago that was, as a negative number."""
    duration_ms: int
    op: str
    key: bytes | None
    """Of a range: where it starts."""
    size_bytes: int = msgspec.field(name="bytes")
    """The request and its reply."""
    client: str | None
    node: str
    within: str | None
    """The operation of the whole request, if that is a batch, a transaction or a group."""
    operations: int
    result: str

    @property
    def kind(self) -> tuple[str, int]:
        """The operation and the order of the size: up to 255 bytes, up to 4 KiB, and so on."""
        return self.op, max(1, (self.size_bytes.bit_length() - 1) // 4)


class BoundKey(msgspec.Struct, frozen=True):
    """A key that is bound to a session."""

    key: bytes
    create_rev: int


class LockHolder(msgspec.Struct, frozen=True):
    """How long ago the first client of a lock has asked for it, and got it. None: unknown."""

    create_rev: int
    asked_ms: int | None
    held_ms: int | None


class SessionInfo(msgspec.Struct, frozen=True):
    """A session. Its client and age are None if the client has not given its name."""

    id: int
    client: str | None
    age_ms: int | None
    ttl_ms: int
    bound_count: int
    bound: list[BoundKey]
    """Its keys of locks, and the first of the others."""


class FailureReason(msgspec.Struct):
    """The jobs with this last error (None: unknown) that have failed, and that are tried again."""

    error: str | None
    failed: int = 0
    retried: int = 0


class QueueInfo(msgspec.Struct, frozen=True):
    """The jobs of a work queue. Each is counted in one state."""

    name: bytes
    namespace: bytes
    prefix: bytes
    waiting: int
    delayed: int
    claimed: int
    failed: int
    oldest_ms: int | None
    """The age of the oldest job that has not failed; None: there is none, or it is unknown."""
    reasons: list[FailureReason]
    """The most frequent errors of the newest jobs that have one."""
    has_more_reasons: bool
