"""When keys were used last, for as many of them as are remembered."""

from random import Random

import pytest

from raftcache.node.maintenance import maintenance as module
from raftcache.node.maintenance.maintenance import LruEstimate
from raftcache.store.records import Record


def test_the_keys_that_were_read_last_are_known(monkeypatch: pytest.MonkeyPatch) -> None:
    """A key that is read again is among the last ones again."""
    monkeypatch.setattr(module, "READ_MAX", 4)
    random, recency = Random(1), LruEstimate()
    reads: dict[bytes, int] = {}
    keys = [b"%d" % number for number in range(8)]
    written = Record(b"", 3, 1, 1)
    for rev in range(1, 500):
        key = random.choice(keys)
        recency.on_read(key, rev)
        reads.pop(key, None)
        reads[key] = rev

        known = dict([*reads.items()][-4:])
        assert [recency.of(one, written) for one in keys] == [
            max(3, known.get(one, 0)) for one in keys
        ]
