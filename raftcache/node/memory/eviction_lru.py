"""Ranks keys for the LRU policies, by their last use."""

from typing import Final

from raftcache.store.model.records import KeySummary

GENERATION_KEYS: Final = 65_000
"""The last read is known for at least this many keys, and for about twice as many at most."""


class LruEstimate:
    """Estimates when keys were last used.

    The record of a key has the revision of its last write. This has the revision of its last read.
    The larger of the two orders keys by their last use.
    """

    def __init__(self) -> None:
        self._newer: dict[bytes, int] = {}
        self._older: dict[bytes, int] = {}

    def on_reads(self, keys: list[bytes], store_rev: int) -> None:
        """Record that keys were read while the store was at a revision."""
        self._newer.update(dict.fromkeys(keys, store_rev))
        if len(self._newer) >= GENERATION_KEYS:
            self._older, self._newer = self._newer, {}

    def least_useful(self, sample: list[KeySummary]) -> list[KeySummary]:
        """Return the third of a sample that was unused for longest, the oldest key first."""
        newer, older = self._newer.get, self._older.get
        uses = [
            read_rev if (read_rev := newer(key) or older(key, 0)) > mod_rev else mod_rev
            for mod_rev, _, key in sample
        ]
        order = sorted(range(len(sample)), key=uses.__getitem__)
        return [sample[position] for position in order[: max(1, len(sample) // 3)]]
