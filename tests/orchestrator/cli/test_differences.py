"""What `status` says of nodes that differ from each other, and of data above the limit."""

from types import SimpleNamespace

import pytest

from orchestrator.cli.differences import describe_disagreements, describe_excess
from raftcache.status import statuses_of


def test_nodes_on_other_hosts_are_compared_with_each_other():
    new = {"build": "0.3.0+a", "settings": {"cache_bytes": 2**20, "eviction": "none", "later": 1}}
    other = {**new, "settings": {"cache_bytes": 2**21, "eviction": "none"}}

    found = describe_disagreements(
        SimpleNamespace(reported=statuses_of({"n1": new, "n2": other, "n3": {"build": "0.3.0"}}))
    )

    assert [line.partition(":")[0] for line in found] == [
        "build differs (0.3.0+a on n1, n2; 0.3.0 on n3)",
        "cache.max_bytes differs (1MiB on n1; 2MiB on n2)",
    ]
    assert (
        describe_disagreements(SimpleNamespace(reported=statuses_of({"n1": new, "n2": new}))) == []
    )


@pytest.mark.parametrize(
    ("used", "evictable", "said"),
    [
        (100, 11, []),
        (111, 11, ["in the background"]),
        (112, 11, ["too few keys"]),
        (101, 10, ["too few keys"]),
    ],
)
def test_data_above_the_limit_is_explained(used, evictable, said):
    status = {
        "sizes": {"bytes": used, "bytes_max": 100, "evictable_bytes": evictable},
        "settings": {"cache_bytes": 100},
    }

    lines = describe_excess(SimpleNamespace(reported=statuses_of({"n1": status}), leader="n1"))

    assert all(words in line for words, line in zip(said, lines, strict=True))
