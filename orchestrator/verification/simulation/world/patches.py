"""Changes of the product's constants and functions during a run.

Most limits of the product are constants that a run of a few thousand events never reaches. Smaller
ones are as good, as long as they are equal on all nodes.

In most simulated worlds an iteration of a node's loop takes no time. With
``Profile.cpu_ns_per_byte`` it takes as long as what was decoded in it: requests, entries of the
log, and the saved replies to numbered writes. A byte of saved replies takes less time than others,
because nothing else is done with it.
"""

from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from itertools import count
from types import SimpleNamespace
from typing import Any, Final
from unittest.mock import patch

from raftcache import limits
from raftcache.common.formats import redis_state
from raftcache.node.requests import decoder, log_entries, proposal_queue, watches
from raftcache.settings import Limits
from raftcache.store import machine
from raftcache.store.apply import flushes, message_batches, transaction_commit, watch_events
from raftcache.store.apply.context import StoreLimits
from raftcache.store.collections import pages, tree
from raftcache.store.snapshots import reader
from raftcache.store.state import open_transactions, reply_cache, sessions
from raftcache.store.state.sessions import SessionLimits

from ..profile import Profile

_SMALL_LIMITS: Final[tuple[tuple[Any, str, int | Callable[..., Any]], ...]] = (
    (
        sessions,
        "SessionLimits",
        partial(SessionLimits, sessions=3, reply_cache_bytes=200, bound_keys=2),
    ),
    (machine, "EXPIRED_MAX", 1),
    (machine, "FREED_MAX", 1),
    (flushes, "LISTED_MAX", 1),
    (watch_events, "EVENTS_BYTES_MAX", 300),
    (watches, "WATCHES_MAX", 3),
    (watches, "TURN_COST_MAX", 5),
    *(
        (module, "StoreLimits", partial(StoreLimits, history_changes=3))
        for module in (machine, reader)
    ),
)
_SMALL_TREES: Final = ((pages, "PAGE_BYTES_MAX", 200), (tree, "CHILDREN_MAX", 3))
_SHORT_TRANSACTIONS: Final = tuple(
    (module, name, duration_ms)
    for module in (limits, open_transactions)
    for name, duration_ms in (("TRANSACTION_IDLE_MS", 400), ("TRANSACTION_MS_MAX", 1_000))
)
_SMALL_BULK_COMMITS: Final = (
    (transaction_commit, "HISTORY_CHANGES_MAX", 3),
    (message_batches, "BATCH_MESSAGES_MAX", 1),
)
_WRITE_LIMITS: Final = (
    (log_entries, "ENTRY_BYTES_MAX"),
    (proposal_queue, "PROPOSED_BYTES_MAX"),
    (proposal_queue, "SLOWED_BYTES_MAX"),
)
"""These shrink in proportion to the largest request."""
_DECODERS: Final = (
    (decoder, "decode_request", 1),
    (machine, "decode_entry", 1),
    (reply_cache, "_decode_run", 6),
)
"""Functions that decode, and how many of their bytes take as long as one byte of a request."""
_decoded: Final[list[int]] = []
"""The sizes of what nodes have decoded, in bytes of requests. One list for all nodes: only one runs
at a time."""


def take_decoded_bytes() -> int:
    """Return how many bytes nodes have decoded since the last call."""
    size = sum(_decoded)
    _decoded.clear()
    return size


def patched(profile: Profile) -> ExitStack:
    """Return a context in which the product is changed as the profile says."""
    stack = ExitStack()
    stack.callback(_decoded.clear)
    changes: list[tuple[Any, str, object]] = list(_SMALL_LIMITS) if profile.narrow else []
    if (scale := Limits().request_bytes // profile.request_bytes) > 1:
        changes += [
            (module, name, getattr(module, name) // scale) for module, name in _WRITE_LIMITS
        ]
    if profile.page_items:
        changes += [(pages, "PAGE_ITEMS_MAX", profile.page_items), *_SMALL_TREES]
    if profile.transaction_clients:
        changes += [*_SHORT_TRANSACTIONS, *_SMALL_BULK_COMMITS]
    if profile.cpu_ns_per_byte:
        changes += [
            (module, name, _counted(getattr(module, name), share))
            for module, name, share in _DECODERS
        ]
    if profile.gateways:  # Each node tells gateways a random ID of its process.
        numbers = count()
        tokens = SimpleNamespace(token_hex=lambda size: next(numbers).to_bytes(size).hex())
        changes += [(redis_state, "secrets", tokens)]
    for module, name, value in changes:
        stack.enter_context(patch.object(module, name, value))
    return stack


def _counted(decode: Callable[..., Any], share: int) -> Callable[..., Any]:
    def counted(data: bytes, *others: Any) -> Any:
        _decoded.append(len(data) // share)
        return decode(data, *others)

    return counted
