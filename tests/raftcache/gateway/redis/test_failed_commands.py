"""A plain command that fails says whether it was applied."""

import msgspec
import pytest

from raftcache.errors import NoLeader
from raftcache.gateway.redis.commands.error_replies import partly_done
from raftcache.gateway.redis.limits import LARGE_READS_MAX
from raftcache.store.collections.actions import ELEMENTS_MAX
from tests.support.fake_node import refusal
from tests.support.redis_cluster import is_write, mentions, run, send
from tests.support.waiting import wait_until

MIB = 1024 * 1024
TOO_LARGE = refusal("too_large")


@pytest.mark.parametrize(
    ("results", "start"),
    [
        ([{"ok": True}, TOO_LARGE], b"-UNCERTAIN the write was applied"),
        ([TOO_LARGE, TOO_LARGE], b"-ERR "),
    ],
)
def test_a_command_that_fails_says_whether_a_part_was_applied(cluster, results, start):
    cluster.answer(is_write, {"results": [*results, {"ok": True, "value": 1}]})

    failed, count = run(cluster.wire, "MSET a 1 b 1; INCR n")

    assert (failed[: len(start)], count) == (start, b":1\r\n")


@pytest.mark.parametrize("text", ["LPUSH new a", "LRANGE new 0 -1", "XGROUP CREATE new g $"])
def test_a_command_that_the_nodes_do_not_support_fails_alone_with_their_advice(cluster, text):
    cluster.answer(mentions("new"), refusal("unsupported", message="upgrade all nodes"))

    first, refused, last = run(cluster.wire, f"INCR a; {text}; INCR a")

    assert (first, last) == (b":1\r\n", b":2\r\n")
    assert refused.startswith(b"-ERR unsupported: upgrade all nodes")


def test_a_result_that_the_gateway_cannot_read_fails_only_its_command(cluster):
    cluster.answer(is_write, {"results": [{"ok": True}, {"ok": True, "value": 1}]})

    assert run(cluster.wire, "DEL a; INCR n") == [
        b"-ERR an error in the gateway: see its log; a write may have taken effect\r\n",
        b":1\r\n",
    ]


def test_a_write_is_not_sent_after_its_deadline(cluster):
    cluster.delay(is_write)
    send(cluster.connect(), "DEL earlier")
    cluster.await_delayed()
    send(cluster.wire, "SET a 1")

    cluster.pass_deadlines()
    cluster.recover()

    assert b"the write was not applied" in cluster.wire.read()
    assert cluster.names == []


def test_a_large_read_is_not_sent_after_an_outage_during_its_wait(cluster):
    cluster.wire.ask("HSET", "a", "field", 1)
    cluster.delay(lambda request: "reader" in request)
    for _ in range(LARGE_READS_MAX):
        send(cluster.connect(), f"HRANDFIELD a {-ELEMENTS_MAX - 1}")
    wait_until(
        lambda: len({request["reader"] for _, request in cluster.node.lost}) == LARGE_READS_MAX
    )
    send(cluster.wire, f"HRANDFIELD a {-ELEMENTS_MAX - 1}")
    cluster.await_answered(mentions("a"))
    cluster.lose_majority()

    cluster.pass_deadlines()

    assert b"not sent" in cluster.wire.read()


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("MSET a 1 b", "wrong number of arguments for 'mset'"),
        ("COPY a b DB", "syntax error"),
        (f"DECRBY a {-(2**63)}", "decrement would overflow"),
    ],
)
def test_an_invalid_write_is_refused_before_it_is_sent(cluster, text, message):
    assert message.encode() in cluster.wire.ask(*text.split())
    assert cluster.writes == []


@pytest.mark.parametrize("text", ["GETSET a new", "SET a new GET EX 9", "SET a new GET XX"])
def test_the_previous_value_has_its_own_request_and_is_in_the_reply_only_once(cluster, text):
    cluster.wire.ask("SET", "a", "old value")
    replies = cluster.record_replies(mentions("a"))
    cluster.delay(mentions("other"))  # In a shared queue, the command would wait for this write.
    send(cluster.connect(), "SET other 1")
    cluster.await_delayed()

    assert run(cluster.wire, text) == [b"$9\r\nold value\r\n"]
    assert msgspec.msgpack.encode(replies[-1]).count(b"old value") == 1


def test_a_previous_value_without_room_is_not_taken_for_a_missing_key(cluster):
    cluster.wire.ask("SET", "a", bytes(MIB))

    reply = run(cluster.wire, "MULTI; MGET a a a a; GETSET a new; EXEC")[-1]

    assert reply == b"*2\r\n*4\r\n" + b"$%d\r\n%b\r\n" % (MIB, bytes(MIB)) * 5
    assert cluster.wire.ask("GET", "a") == b"$3\r\nnew\r\n"


def test_an_interrupted_write_does_not_quote_that_nothing_was_written():
    reply = partly_done("some keys", NoLeader("there is no leader", is_write=True))

    assert reply.text.endswith(b"there is no leader)")
