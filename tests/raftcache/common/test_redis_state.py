"""The scripts and cursors that a node keeps for Redis gateways."""

import pytest

from raftcache.common.formats import redis_state
from raftcache.common.formats.redis_state import RedisState


@pytest.mark.parametrize(("limit", "value"), [("SCRIPTS_MAX", 2), ("BYTES_MAX", 16)])
def test_the_script_that_was_unused_longest_is_forgotten(monkeypatch, limit, value):
    monkeypatch.setattr(redis_state, limit, value)
    script = RedisState().operations["redis_script"]
    script("1", b"return 1")
    script("2", b"return 2")
    script("1")

    script("3", b"return 3")

    assert [script(name)["value"] for name in "123"] == [b"return 1", None, b"return 3"]


def test_a_script_from_before_a_flush_is_not_stored_again():
    operations = RedisState().operations
    script, flush = operations["redis_script"], operations["redis_script_flush"]
    assert [flush(given)["generation"] for given in (5, 2)] == [5, 6]

    script("old", b"return 1", generation=5)
    script("new", b"return 2", generation=6)

    assert [script(name)["value"] for name in ("old", "new")] == [None, b"return 2"]


def test_a_long_scan_does_not_displace_the_cursor_of_a_slow_one():
    cursor = RedisState().operations["redis_cursor"]
    cursor("slow", "", b"")

    for number in range(1, redis_state.CURSORS_MAX + 3):
        cursor(str(number), str(number - 1), b"fast")

    assert [cursor(name, "")["value"] for name in ("1", "2", "slow")] == [None, b"fast", b""]


@pytest.mark.parametrize(("limit", "value"), [("SCRIPTS_MAX", 1), ("BYTES_MAX", 8)])
def test_loaded_scripts_have_a_limit_of_their_own(monkeypatch, limit, value):
    monkeypatch.setattr(redis_state, limit, value)
    script = RedisState().operations["redis_script"]
    script("1", b"return 1", loaded=True)
    script("2", b"return 2", loaded=True)

    for name in "234":
        script(name, b"return " + name.encode())

    assert [script(name)["value"] for name in "1234"] == [None, b"return 2", None, b"return 4"]


def test_a_flush_that_was_made_up_for_is_not_repeated():
    operations = RedisState().operations
    script, flush = operations["redis_script"], operations["redis_script_flush"]
    flush(5, catch_up=True)
    script("new", b"return 1")

    replies = [flush(5, catch_up=True), flush(4, catch_up=True), flush(5)]

    assert replies == [{"generation": 5}] * 3
    assert script("new")["value"] == b"return 1"


def fetch(node, gateway, **position):
    while True:
        reply = node.operations["redis_list"](**position)
        gateway.learn(reply["entries"], reply["generation"])
        position = {name: reply[name] for name in ("instance", "after")}
        if not reply["more"]:
            return position


def test_a_gateway_fetches_all_entries_in_pages_and_then_only_changes(monkeypatch):
    monkeypatch.setattr(redis_state, "LIST_BYTES", 200)
    node, gateway = RedisState(), RedisState()
    node.operations["redis_script"]("loaded", b"-" * 500, loaded=True)
    node.operations["redis_restore"]([("cursor", f"old{n}", b"") for n in range(9)], 0)
    for number in range(9):
        node.operations["redis_cursor"](str(number), str(number - 1), b"key")
    position = fetch(node, gateway)
    assert gateway.entries() == node.entries()

    node.operations["redis_script"]("evaluated", b"return 1")
    node.operations["redis_cursor"]("9", "8", b"key")

    changes = node.operations["redis_list"](**position)["entries"]
    assert changes == [("used_cursor", "8", b"key"), ("cursor", "9", b"key")]
    fetch(node, gateway, **position)
    assert gateway.entries() == node.entries()


def test_restored_entries_displace_no_newer_ones_and_undo_nothing(monkeypatch):
    monkeypatch.setattr(redis_state, "CURSORS_MAX", 2)
    node = RedisState()
    node.operations["redis_script_flush"](5)
    node.operations["redis_cursor"]("used", "", b"")
    node.operations["redis_cursor"]("new", "used", b"")
    cursors = [("cursor", name, b"") for name in ("used", "old", "oldest")]

    node.operations["redis_restore"]([("script", "flushed", b""), *cursors], 4)

    assert [name for _, name, _ in node.entries()] == ["new", "old", "used"]
