"""The summary of the cache in `status`."""

from orchestrator.cli.status_table import cache_in_short
from tests.support.views import node, view_of


def summary(*statuses):
    return cache_in_short(view_of(*(node("n1", status=status) for status in statuses)))


def test_a_node_that_joins_knows_no_limit() -> None:
    joining = {"sizes": {"keys": 0, "bytes": 0}}
    member = {"sizes": {"keys": 2, "bytes": 200, "bytes_max": 1 << 20}}

    assert summary(None) == ""
    assert summary(joining) == "cache: 0 keys, 0B"
    assert summary(joining, member) == "cache: 2 keys, 200B of 1MiB"
