"""Estimates how much of the cache the keys of a load take."""

from raftcache.sizing import DEADLINE_BYTES, RECORD_BYTES

from ..collection_commands import TYPES_IN_MIX
from ..scenario import Scenario
from . import near_load
from .operations import key_group

_BYTES_PER_KEY = RECORD_BYTES + DEADLINE_BYTES + 64
"""The memory of a key with its name, or with its name and a number."""
_VALUES_PER_KEY = {"register": 1, "mixed": 1, "list": 8, "hash": 6}
"""The other groups of keys hold only numbers and letters. Lists are trimmed again and again."""
_RATE_MAX = 10_000
"""The operations per second of a load without a rate."""


def estimate_bytes(scenario: Scenario, *, is_stepped: bool) -> int:
    """Return a generous estimate. With ``is_stepped``, the unrecorded load has its own keys."""
    load = scenario.load
    writes = [word for word, share in load.mix.items() if share and word != "get"]
    groups = {TYPES_IN_MIX.get(word) or key_group(word) for word in writes}
    # The pages of a collection, or a session's index and the counters of transactions, count twice.
    records = load.keys * (len(groups) + len(groups - {"register", "counter", "edited"}))
    if load.near_cache_ms:
        records += near_load.KEYS
    values = load.keys * sum(_VALUES_PER_KEY.get(group, 0) for group in groups)
    operations = (load.rate or _RATE_MAX) * scenario.duration_ms / 1_000
    appended = round(operations * load.mix.get("append", 0) / sum(load.mix.values()))
    size = records * _BYTES_PER_KEY + values * load.value_bytes_max + appended
    return 2 * size if is_stepped else size
