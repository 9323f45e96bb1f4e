"""Writes to other keys end neither a watch nor the pages of a range."""

import pytest

from raftcache.node.requests import watch_histories
from raftcache.store.state import history
from tests.support.simulated_nodes import configure, ready, sizes

from .watching import events_of, watches_of

HISTORY_BYTES = 3_000
WATCHED = pytest.mark.parametrize("watched", [{"key": b"own"}, {"prefix": b"o"}], ids=str)


def small_history():
    cluster, leader, followers = ready()
    configure(cluster, leader, history_bytes=HISTORY_BYTES, value_bytes=1_000)
    cluster.run_until(lambda: sizes(cluster) == {(10_000, HISTORY_BYTES)})
    return cluster, leader, followers[0]


def write(cluster, node, key, *values):
    ops = [{"op": "set", "key": key, "value": value} for value in values]
    reply = cluster.ask(node, "batch", ops=ops)
    cluster.run_until(cluster.is_settled)
    return reply["results"][0]["mod_rev"]


def replace_history(cluster, node, key=b"page"):
    for _ in range(3):
        write(cluster, node, key, *[bytes(1_000)] * 5)


def poll(cluster, node, **fields):
    return cluster.ask(node, "watch", wait_ms=0, **fields)


def histories(cluster, node):
    return watches_of(cluster, node)._histories


@WATCHED
def test_a_node_keeps_the_changes_of_a_watch_between_its_requests(watched, monkeypatch):
    monkeypatch.setattr(history, "CHANGED_KEYS_BYTES_MAX", 500)
    cluster, leader, node = small_history()
    write(cluster, leader, b"own", b"2")
    next_rev = poll(cluster, node, **watched)["next_rev"]
    poll(cluster, node, prefix=b"page")

    for _ in range(3):
        write(cluster, leader, b"own", b"1", b"2")
        replace_history(cluster, leader)
        reply = poll(cluster, node, **watched, from_rev=next_rev, prev=True)

        assert [(one["prev"], one["value"]) for one in reply["events"]] == [
            (b"2", b"1"),
            (b"1", b"2"),
        ]
        next_rev = reply["next_rev"]
    assert poll(cluster, leader, **watched, from_rev=2)["error"] == "compacted"


@WATCHED
def test_a_watch_continues_at_a_node_that_it_has_not_asked_before(watched):
    cluster, leader, node = small_history()
    replace_history(cluster, leader)
    rev = write(cluster, leader, b"own", b"1")
    replace_history(cluster, leader)

    assert events_of(poll(cluster, node, **watched, from_rev=1)) == [("set", rev, b"own", b"1")]
    assert events_of(poll(cluster, leader, **watched, from_rev=rev + 1, prev=True)) == []
    assert poll(cluster, node, **watched, from_rev=1, prev=True)["error"] == "compacted"


@WATCHED
def test_a_watch_that_falls_behind_its_own_keys_is_compacted(watched):
    cluster, leader, node = small_history()
    poll(cluster, node, **watched)

    replace_history(cluster, leader, b"own")

    assert poll(cluster, node, **watched, from_rev=1)["error"] == "compacted"
    assert (len(histories(cluster, node)), histories(cluster, node).size_bytes) == (0, 0)


def test_compact_removes_the_changes_that_a_node_has_kept():
    cluster, leader, node = small_history()
    poll(cluster, node, key=b"own")
    write(cluster, leader, b"own", b"1", b"2")

    assert cluster.ask(leader, "compact", to=1, admin=True)["ok"]
    cluster.run_until(cluster.is_settled)

    assert poll(cluster, node, key=b"own", from_rev=1)["error"] == "compacted"
    assert events_of(poll(cluster, node, key=b"own", from_rev=2)) == [("set", 2, b"own", b"2")]


def test_a_previous_value_larger_than_the_history_reaches_its_watcher():
    """Such a value remains after ``limits.value`` was lowered."""
    cluster, leader, node = small_history()
    write(cluster, leader, b"own", bytes(10 * HISTORY_BYTES))
    poll(cluster, node, key=b"own")
    write(cluster, leader, b"own", b"new")

    [event] = poll(cluster, node, key=b"own", from_rev=2, prev=True)["events"]

    assert len(event["prev"]) == 10 * HISTORY_BYTES


def test_histories_of_busy_keys_are_trimmed_before_quiet_ones():
    cluster, leader, node = small_history()
    poll(cluster, node, key=b"own")
    write(cluster, leader, b"own", b"1", b"2")

    for number in range(10):
        poll(cluster, node, key=b"page%d" % number)
        write(cluster, leader, b"page%d" % number, *[bytes(1_000)] * 3)
        assert histories(cluster, node).size_bytes <= 2 * HISTORY_BYTES + 1_305

    assert len(events_of(poll(cluster, node, key=b"own", from_rev=1))) == 2


def test_histories_are_limited_in_number_and_time(monkeypatch):
    monkeypatch.setattr(watch_histories, "HISTORIES_MAX", 3)
    cluster, _, node = small_history()
    for number in range(5):
        poll(cluster, node, prefix=b"k" * number)
    assert len(histories(cluster, node)) == 3

    monkeypatch.setattr(watch_histories, "IDLE_MS", 100)

    cluster.run_until(lambda: not watches_of(cluster, node).is_awake)
    assert not histories(cluster, node)._prefix_lengths


def test_an_unchanged_range_can_be_read_at_a_revision_before_the_history():
    cluster, leader, node = small_history()
    at_rev = write(cluster, leader, b"own", b"1")
    replace_history(cluster, leader)
    write(cluster, leader, b"own", b"2")
    page = {"op": "range", "prefix": b"o", "at_rev": at_rev}

    assert [item["value"] for item in cluster.ask(node, **page)["items"]] == [b"1"]
    logged = cluster.ask(node, "batch", ops=[page, {"op": "delete", "key": b"none"}])
    assert logged["results"][0]["error"] == "compacted", "all nodes must agree on this result"
    replace_history(cluster, leader)
    assert cluster.ask(node, **page)["error"] == "compacted"
