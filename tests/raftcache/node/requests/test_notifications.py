"""The keyspace notifications in the replies to a watch of the channels."""

import pytest

from raftcache.common.formats.redis_databases import CHANNELS_PREFIX
from raftcache.node.requests import notifications
from raftcache.store.apply import transaction_commit
from raftcache.store.state import flushed_keys, history
from tests.support.simulated_nodes import ready

from .watching import is_empty, start_watch, watches_of

WATCH = {"prefix": CHANNELS_PREFIX, "notify": [[0, "set"], [1, "del"]]}


def notifications_at(cluster, node):
    cluster.run_until(cluster.is_settled)
    return cluster.ask(node, "watch", from_rev=1, wait_ms=0, **WATCH)["notifications"]


def test_a_watch_waits_for_the_selected_events():
    cluster, leader, followers = ready()
    call = start_watch(cluster, leader, **WATCH)

    cluster.ask(leader, "set", key=b"redis/1/a", value=b"1")
    cluster.ask(leader, "delete", key=b"redis/1/a")

    assert notifications_at(cluster, followers[0]) == [[2, 1, "del", b"a"]]
    assert call.reply["notifications"] == [[2, 1, "del", b"a"]]
    assert is_empty(watches_of(cluster, leader))


@pytest.mark.parametrize(
    "fields", [{"prefix": b"a"}, {"notify": [[16, "set"]]}, {"notify": [[0, "hset"]]}]
)
def test_a_wrong_selection_is_refused(fields):
    cluster, leader, _ = ready()
    assert cluster.ask(leader, "watch", **WATCH | fields)["error"] == "bad_request"


def test_a_bulk_commit_whose_keys_are_forgotten_is_a_gap_in_its_database(monkeypatch):
    monkeypatch.setattr(transaction_commit, "HISTORY_CHANGES_MAX", 0)
    monkeypatch.setattr(flushed_keys, "COMMITTED_KEYS_BYTES_MAX", 100)
    cluster, leader, followers = ready()
    cluster.checks.enabled = False  # The model keeps every change in its history.
    for number in (1, 2):
        write = {"op": "set", "key": b"redis/0/%d" % number, "value": b"1"}
        steps = {"begin": {"databases": [0]}, "execute": {"do": [write]}, "commit": {}}
        for step, fields in steps.items():
            cluster.ask(leader, "redis_transaction", step=step, transaction=number, **fields)

    assert notifications_at(cluster, followers[0]) == [[1, 0, "set", None], [2, 0, "set", b"2"]]


def test_unread_changes_are_kept_for_a_while_and_returned_in_pages(monkeypatch):
    monkeypatch.setattr(history, "CHANGED_KEYS_BYTES_MAX", 500)
    monkeypatch.setattr(notifications, "PAGE_BYTES", 500)
    monkeypatch.setattr(notifications, "UNREAD_MS", 3_000)
    cluster, leader, followers = ready()
    start_watch(cluster, leader, **WATCH)
    names = [b"%d" % number for number in range(30)]
    keys = [prefix + name for prefix in (b"other/", b"redis/0/") for name in names]
    keys.append(CHANNELS_PREFIX + b"news")
    cluster.ask(leader, "batch", ops=[{"op": "set", "key": key, "value": b"1"} for key in keys])

    pages = [{"next_rev": 1, "events": []}]
    while not pages[-1]["events"]:
        pages.append(cluster.ask(leader, "watch", from_rev=pages[-1]["next_rev"], **WATCH))

    assert len(pages) > 5
    assert [name for page in pages for *_, name in page.get("notifications", ())] == names
    assert notifications_at(cluster, followers[0])[0][-1] is None
    cluster.run_ms(4_000)
    cluster.ask(leader, "set", key=b"a", value=b"1")
    assert notifications_at(cluster, leader)[0][-1] is None


def test_after_a_snapshot_only_an_overwritten_value_is_a_gap():
    cluster, leader, (follower, *_) = ready()
    for key in (b"redis/0/a", b"redis/0/a", b"redis/0/b"):
        cluster.ask(leader, "set", key=key, value=b"1")
    cluster.run_until(cluster.is_settled)
    assert cluster.ask(follower, "snapshot", admin=True)["ok"]

    cluster.kill(follower)
    cluster.start(follower)

    assert [name for *_, name in notifications_at(cluster, follower)] == [None, b"a", b"b"]
