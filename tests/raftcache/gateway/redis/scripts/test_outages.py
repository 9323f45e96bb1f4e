"""Scripts in a job database wait for a majority, and are applied once."""

import socket
import threading
from functools import partial

import pytest

from tests.support.fake_node import refusal
from tests.support.redis_cluster import (
    COMMAND_SECONDS,
    JOBS,
    is_write,
    mentions,
    names_in,
    read,
    send,
)
from tests.support.redis_gateway import command
from tests.support.waiting import BOUND_S, wait_until

from .calls import array, script

pytestmark = pytest.mark.slow

MANY = 6
"""This many timeouts would make a script fail if there were no outage."""


def lose_majority_at(cluster, matches):
    """Start an outage at the next matching request. Return an event that is set when it starts."""
    has_begun = threading.Event()

    def refuse(request):
        if matches(request):
            has_begun.set()
        return refusal("no_leader") if has_begun.is_set() else None

    cluster.store.refuse = refuse
    return has_begun


@pytest.mark.parametrize("matches", [mentions("lock"), is_write], ids=["read", "commit"])
def test_scripts_outlast_any_number_of_outages(cluster, matches):
    wire = cluster.connect(JOBS)
    has_begun = lose_majority_at(cluster, matches)
    wire.send(command(*script("RPUSH a 1")) * 3)
    for _ in range(MANY):
        assert has_begun.wait(BOUND_S)
        cluster.pass_deadlines(3)
        has_begun = lose_majority_at(cluster, matches)

    cluster.recover()

    assert read(wire, 3) == [array(b":%d" % length) for length in (1, 2, 3)]


def test_a_script_with_slow_reads_outlasts_its_timeout(cluster):
    wire = cluster.connect(JOBS)
    source = "redis.call('set', 'a', 1) for n = 29, 15, -1 do redis.call('get', 'slow' .. n) end"

    def take_time(request):
        if (
            "/slow" in repr(request)
            and (keys := repr(request.get("do") or names_in(request))) != seen[-1]
        ):
            seen.append(keys)
            cluster.advance(COMMAND_SECONDS / 3)

    seen = [""]
    cluster.store.refuse = take_time

    assert wire.ask("EVAL", source, 0) == b"$-1\r\n"
    assert cluster.names == ["a"]


@pytest.mark.parametrize("stays", [True, False])
def test_the_time_of_a_script_begins_with_its_turn_while_its_client_stays(cluster, stays):
    *earlier, last = (cluster.connect(JOBS) for _ in range(MANY + 1))
    delayed = {f"k{number}" for number in range(MANY)}
    cluster.delay(lambda request: is_write(request) and delayed.intersection(names_in(request)))
    for wire in earlier:
        wire.ask("WATCH", "unchanged")  # A transaction with WATCH does not share its commit.
    for number, wire in enumerate(earlier):
        wire.ask_all([["MULTI"], script(f"SET k{number} 1")])
        send(wire, "EXEC")
        cluster.settle()
    last.send(command(*script("INCR a")))
    if not stays:
        last.socket.shutdown(socket.SHUT_WR)

    for number, wire in enumerate(earlier):
        name = f"k{number}"
        wait_until(lambda name=name: any(map(mentions(name), cluster.writes)))
        cluster.advance(0.6 * COMMAND_SECONDS, meanwhile=partial(delayed.remove, name))
        assert wire.read() == b"*1\r\n" + array(b"+OK")

    assert last.read().startswith(array(b":1") if stays else b"-UNAVAILABLE")
    assert ("a" in cluster.names) == stays


def test_a_script_that_calls_info_waits_through_an_outage(cluster):
    wire = cluster.connect(JOBS)
    call = ["EVAL", "redis.call('info', 'keyspace') return redis.call('incr', 'a')", 0]
    assert wire.ask(*call) == b":1\r\n"
    has_begun = lose_majority_at(cluster, lambda request: "count_only" in repr(request))
    wire.send(command(*call))
    assert has_begun.wait(BOUND_S)
    cluster.pass_deadlines(2)

    cluster.recover()

    assert wire.read() == b":2\r\n"


def test_a_script_whose_cursor_cannot_be_fetched_changes_nothing(cluster):
    wire = cluster.connect(JOBS)
    cluster.delay(lambda request: request["op"] == "redis_cursor")
    wire.send(command("EVAL", "redis.call('incr', 'a') redis.call('scan', 12345)", 0))
    cluster.await_delayed()
    wire.socket.shutdown(socket.SHUT_WR)

    assert cluster.advance_until_reply(wire).startswith(b"-UNAVAILABLE")
    assert cluster.names == []
