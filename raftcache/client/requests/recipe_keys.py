"""Recognises the keys of recipes, gateways and plays, whose values are not for a client's codec."""

import re
from typing import Any, Final

from raftcache.common.formats.job_keys import COUNTER, prefix_of_queue
from raftcache.common.formats.redis_databases import (
    CHANNELS_PREFIX,
    RECEIPTS_PREFIX,
    RESERVES_PREFIX,
)
from raftcache.operations import HELD_PREFIX, PINNED_SUFFIX, REDIS_PREFIXES

from .interruptions import raise_if_interruption
from .value_codecs import Codec

_PATTERN: Final = re.compile(
    rb"(?:lock|semaphore|election)/[^/]*/(?:[^/]*/)?[0-9a-f]+-[0-9a-f]+\Z"
    rb"|lock-held/"
    rb"|queue/[^/]*/(?:[^/]*/)?"
    rb"(?:(?:last|state/import)~pinned\Z|(?:data|errors|state/jobs|state/claims)/[0-9]{19})"
    rb"|cached/[^/]+/[0-9a-f]{16}/"
)
"""The pattern may follow the prefix of any namespace."""
_REDIS_STATE: Final = (CHANNELS_PREFIX, HELD_PREFIX, RECEIPTS_PREFIX, RESERVES_PREFIX)
"""The prefixes of what the Redis interface stores outside its databases."""
PLAY_PREFIX: Final = b"chaos-play/"
"""The prefix of the load of `chaos play`. A Redis load has it within database 0."""
_RESERVED: Final = (*_REDIS_STATE, PLAY_PREFIX, REDIS_PREFIXES[0] + PLAY_PREFIX)
JOB_COUNTER: Final = COUNTER


def queue_of(key: bytes) -> bytes:
    """Return the prefix of the work queue that has this pinned key; empty for all other keys."""
    return prefix_of_queue(key) if key.endswith(PINNED_SUFFIX) else b""


def is_skipped(codec: Codec[Any], key: bytes, stored: bytes | None, prefix: bytes = b"") -> bool:
    """Return whether a value belongs to a recipe, a gateway or a play, and can't be decoded.

    A reader whose ``prefix`` names the kind of recipe, such as ``lock/``, wants those values.
    """
    if stored is None or not _is_internal(key, prefix):
        return False
    try:
        codec.decode(stored)
    except Exception as error:  # noqa: BLE001 - a codec may raise anything for other bytes
        raise_if_interruption(error)
        return True
    return False


def _is_internal(key: bytes, prefix: bytes) -> bool:
    if key.startswith(_RESERVED):
        return not prefix.startswith(_RESERVED)
    match = _PATTERN.search(key)
    return match is not None and key.index(b"/", match.start()) >= len(prefix)
