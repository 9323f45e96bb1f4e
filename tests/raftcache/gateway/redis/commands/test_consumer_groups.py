"""Behaviour of consumer groups that the comparison with Redis cannot check: times and limits."""

import pytest
import redis

from raftcache.store.collections.actions import ELEMENTS_MAX, NAME_BYTES_MAX, ListPending
from tests.support.lua import require_lua
from tests.support.redis_cluster import is_write, run, send
from tests.support.waiting import BOUND_S, wait_until

MANY = ELEMENTS_MAX + 50
CALL = "return redis.call(unpack(ARGV))"


def alone(r, *command):
    return r.execute_command(*command)


def in_multi(r, *command):
    return r.pipeline().incr("counter").execute_command(*command).execute()[1]


def in_script(r, *command):
    require_lua()
    return r.eval(CALL, 0, *command)


@pytest.fixture
def r(gateway, wire):
    """Return a client that does not convert replies."""
    with redis.Redis("127.0.0.1", gateway.redis_port, socket_timeout=BOUND_S, protocol=2) as client:
        client.response_callbacks.clear()
        yield client


@pytest.mark.slow
@pytest.mark.parametrize("call", [alone, in_multi, in_script])
@pytest.mark.parametrize(("count", "size"), [(MANY, 1), (20, 1_000_000)])
def test_commands_handle_more_entries_than_one_operation(r, wire, call, count, size):
    ids = [b"%d-0" % number for number in range(1, count + 1)]
    entries = [[entry_id, [b"f", b"x" * size]] for entry_id in ids]
    wire.ask_all([["XADD", "s", entry_id, *fields] for entry_id, fields in entries])
    run(wire, "XGROUP CREATE s g 0")

    assert call(r, "XREADGROUP", "GROUP", "g", "a", "STREAMS", "s", ">") == [[b"s", entries]]
    assert call(r, "XREADGROUP", "GROUP", "g", "a", "STREAMS", "s", 0) == [[b"s", entries]]
    assert call(r, "XAUTOCLAIM", "s", "g", "b", 0, 0, "COUNT", count - 1) == [
        ids[-1],
        entries[:-1],
        [],
    ]
    pending = call(r, "XPENDING", "s", "g", "-", "+", count, "b")
    assert [(row[0], row[3]) for row in pending] == [(entry_id, 3) for entry_id in ids[:-1]]
    assert call(r, "XGROUP", "DELCONSUMER", "s", "g", "b") == count - 1
    assert alone(r, "XACK", "s", "g", *ids) == 1


@pytest.mark.slow
@pytest.mark.parametrize("call", [alone, in_multi, in_script])
def test_no_stream_delivers_if_another_stream_lacks_the_group(r, wire, call):
    run(wire, "XADD s 1 f v; XADD t 1 f v; XGROUP CREATE s g 0")
    before = run(wire, "XINFO GROUPS s")

    with pytest.raises(redis.ResponseError, match="NOGROUP No such key 't'"):
        call(r, "XREADGROUP", "GROUP", "g", "c", "NOACK", "STREAMS", "s", "t", ">", ">")

    assert run(wire, "XINFO GROUPS s") == before


def test_a_name_has_a_limit_that_fails_the_whole_transaction(wire):
    name = "n" * NAME_BYTES_MAX
    setup = f"XADD s 1 f job; XGROUP CREATE s {name} 0; XREADGROUP GROUP {name} {name} STREAMS s >"
    assert b"job" in run(wire, setup)[-1]

    *_, refusal, exists = run(wire, f"MULTI; SET a 1; XGROUP CREATE s {name}n 0; EXEC; EXISTS a")

    assert b"the limit is 1024" in refusal
    assert exists == b":0\r\n"


def await_all_idle(cluster):
    """Let cluster time pass until all pending entries have been idle for 300 ms."""

    def are_idle():
        cluster.store.catch_up()
        action = ListPending(b"g", min_idle_ms=300)
        listed = cluster.store.ask("collection_read", key=b"redis/0/s", action=action)
        return listed["count"] == listed["length"]

    cluster.store.follows_real_time = True
    wait_until(are_idle)


def test_the_clock_of_the_gateway_does_not_make_entries_idle(cluster):
    run(cluster.wire, "XADD s 1 f job; XGROUP CREATE s g 0; XREADGROUP GROUP g a STREAMS s >")

    cluster.advance(5)
    assert run(cluster.wire, "XCLAIM s g b 300 1") == [b"*0\r\n"]
    await_all_idle(cluster)
    assert b"job" in run(cluster.wire, "XAUTOCLAIM s g b 300 0")[0]


@pytest.mark.processes
@pytest.mark.parametrize("claim", ["XAUTOCLAIM s g b 300 0", "XCLAIM s g b 300 1 2"])
def test_a_script_claims_only_the_entries_that_it_has_seen_idle(cluster, claim):
    fill = "XADD s 1 f old; XADD s 2 f new; XGROUP CREATE s g 0; XREADGROUP GROUP g a STREAMS s >"
    run(cluster.wire, f"{fill}; XCLAIM s g a 0 1 IDLE 300")
    cluster.delay(lambda request: is_write(request) and "collection" in repr(request))

    send(cluster.wire, f"EVAL '{CALL}' 0 {claim}")
    cluster.await_delayed()
    await_all_idle(cluster)
    cluster.recover()

    reply = cluster.wire.read()
    assert (b"old" in reply, b"new" in reply) == (True, False)
    assert run(cluster.wire, "XGROUP DELCONSUMER s g b") == [b":1\r\n"]
