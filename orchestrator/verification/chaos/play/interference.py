"""Finds the keys of a load that an eviction or another client may have changed.

A watch counts the changes of the keys. A lost write is no change, so it is never excused. Any
change that the history does not certainly explain makes a contradiction on its key undecidable.
That includes expiry, and writes whose result the history does not have.
"""

import math
from collections import Counter
from collections.abc import Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor

from raftcache.client import Client, RequestError

from ...checker.history import Operation, Text, executed, text
from ..load.recording import UNRECORDED_PREFIX

END_SECONDS_MAX = 10.0
_POLL_SECONDS = 0.5


class ChangeWatch:
    """Counts the changes of the keys with a prefix, until :meth:`close`."""

    def __init__(self, endpoints: Sequence[str], prefix: str, key_file: str) -> None:
        self._client = Client(endpoints, timeout=END_SECONDS_MAX, key=key_file)
        self._prefix = prefix
        self._changes: Counter[tuple[Text, int]] = Counter()
        """By the key, and the hash of its new value."""
        self._until_rev = math.inf
        self._pool = ThreadPoolExecutor(1, "changes")

    def start(self) -> None:
        """Start to watch.

        Raises:
            RequestError: the cluster does not answer.
        """
        self._watch = self._client.watch(prefix=self._prefix)
        self._counting = self._pool.submit(self._count)

    def close(self) -> None:
        """Stop watching."""
        self._until_rev = -1
        self._client.close()
        self._pool.shutdown()

    def find_disturbed(self, operations: Iterable[Operation]) -> set[Text] | None:
        """Return the keys with changes that these operations do not explain; None: any key."""
        try:
            self._until_rev = self._client.range(self._prefix, limit=1).at_rev
            self._counting.result(END_SECONDS_MAX)
        except (RequestError, TimeoutError):
            return None
        explained: Counter[tuple[Text, int]] = Counter()
        for single in (single for whole in operations for single in executed(whole)):
            if single.op == "set" and single.outcome != "failed":
                explained[single.key, hash(single.args.value)] += 1
            elif single.op == "incr" and single.outcome == "ok":
                explained[single.key, hash(single.result.value)] += 1
            elif single.op == "delete" and single.result.deleted:
                explained[single.key, hash(None)] += 1
        return {key for key, _ in self._changes - explained}

    def _count(self) -> None:
        unrecorded = (self._prefix + UNRECORDED_PREFIX).encode()
        while (self._watch.next_rev or 0) <= self._until_rev:
            event = self._watch.next(_POLL_SECONDS)
            if event and not event.key.startswith(unrecorded):
                value = None if event.value is None else text(event.value)
                self._changes[text(event.key), hash(value)] += 1
