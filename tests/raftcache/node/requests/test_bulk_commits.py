"""What watches receive when a commit is too large for the history."""

import pytest

from raftcache.common.formats.redis_databases import CHANNELS_PREFIX
from raftcache.node.requests import watch_histories
from raftcache.store.apply import transaction_commit
from tests.support.simulated_nodes import configure, ready, sizes

from .watching import events_of, follow, start_watch, watches_of

SETS = [{"op": "set", "key": b"redis/0/%d" % number, "value": b"v"} for number in range(300)]


@pytest.fixture(autouse=True)
def small_bulk_commits(monkeypatch):
    monkeypatch.setattr(transaction_commit, "HISTORY_CHANGES_MAX", 100)


def commit(cluster, leader, operations):
    steps = {"begin": {"databases": [0]}, "execute": {"do": operations}, "commit": {}}
    for step, fields in steps.items():
        reply = cluster.ask(leader, "redis_transaction", step=step, transaction=1, **fields)
        assert reply["succeeded"]
    cluster.run_until(cluster.is_settled)


def publishing(*messages):
    key = CHANNELS_PREFIX + b"news"
    pairs = [({"op": "set", "value": message}, {"op": "delete"}) for message in messages]
    return [operation | {"key": key} for pair in pairs for operation in pair]


def messages_from(cluster, node, rev):
    events, _ = follow(cluster, node, rev, prefix=CHANNELS_PREFIX)
    return [value for kind, _, _, value in events if kind == "set"]


def with_history(size):
    cluster, leader, followers = ready()
    cluster.checks.enabled = False  # The model keeps every change in its history.
    configure(cluster, leader, history_bytes=size, value_bytes=1_000)
    cluster.run_until(lambda: sizes(cluster) == {(10_000, size)})
    return cluster, leader, followers[0]


def test_only_watches_of_the_changed_keys_get_compacted():
    cluster, leader, follower = with_history(3_000)
    changed = [{"key": b"redis/0/0"}, {"key": b"redis/0/99"}, {"prefix": b"redis/0/2"}]
    ended = [start_watch(cluster, follower, **fields) for fields in changed]
    others = {key: start_watch(cluster, follower, key=key) for key in (b"a", b"redis/0/1x")}

    commit(cluster, leader, SETS)

    cluster.run_until(lambda: all(call.replies for call in ended))
    assert {call.reply["error"] for call in ended} == {"compacted"}
    for key, call in others.items():
        events = [("set", cluster.ask(leader, "set", key=key, value=b"v")["mod_rev"], key, b"v")]
        cluster.run_until(lambda call=call: call.replies)
        assert events_of(call.reply) == events == follow(cluster, leader, 1, prefix=key)[0]


def test_any_node_has_the_messages_before_in_and_after_the_commit():
    cluster, leader, follower = with_history(8_000)
    messages = [b"%d" % number for number in range(203)]

    cluster.ask(leader, "group", do=publishing(messages[0]))
    commit(cluster, leader, SETS + publishing(*messages[1:-1]))
    cluster.ask(leader, "group", do=publishing(messages[-1]))

    cluster.run_until(cluster.is_settled)
    assert messages_from(cluster, follower, 1) == messages


def test_watched_node_keeps_messages_beyond_the_history_for_a_while(monkeypatch):
    monkeypatch.setattr(watch_histories, "BURST_MS", 2_000)
    cluster, leader, _ = with_history(3_000)
    messages = [b"%0100d" % number for number in range(400)]
    assert messages_from(cluster, leader, 1) == []

    commit(cluster, leader, publishing(*messages))

    assert messages_from(cluster, leader, 1) == messages
    histories = watches_of(cluster, leader)._histories
    cluster.run_until(lambda: histories.size_bytes < 20_000)
