"""The scripts and cursors that a node keeps for Redis gateways."""

import pytest

from raftcache.common import redis_state
from raftcache.common.redis_state import RedisState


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
