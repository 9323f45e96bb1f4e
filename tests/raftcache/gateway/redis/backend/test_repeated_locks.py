"""An expired ``SET NX`` meets further failures, and other commands, when it is repeated."""

import socket

import pytest

from tests.support.lua import needs_lua
from tests.support.redis_cluster import JOBS, OK, is_write, mentions, read, send
from tests.support.waiting import wait_until

LOCK = "SET a 1 NX EX 30"


def expire_before_reply(cluster, wire, text=LOCK):
    """Apply commands, and let the key ``a`` expire in an outage. Return their number."""
    with cluster.losing_majority_after_a_write():
        count = send(wire, text)
    cluster.pass_deadlines()
    cluster.store.ask("set_deadline", key=f"redis/{JOBS}/a".encode(), ttl_ms=0, if_ttl=True)
    return count


def later_writes(cluster):
    """Return a predicate that matches new writes of ``a``, but no retry of an earlier write."""
    earlier = {(write["session"], write["seq"]) for write in cluster.writes}
    return lambda sent: (
        is_write(sent) and mentions("a")(sent) and (sent["session"], sent["seq"]) not in earlier
    )


def test_a_lock_is_not_acquired_again_for_a_client_that_has_given_up(cluster):
    wire = cluster.connect(JOBS)
    with cluster.losing_majority_after_a_write():
        send(wire, "SET a 1 NX EX 2")
    wire.socket.shutdown(socket.SHUT_WR)
    cluster.advance(3)
    cluster.store.ask("delete", key=f"redis/{JOBS}/a".encode())

    cluster.recover()
    wire.read()

    assert not cluster.names


def test_a_lock_that_cannot_be_acquired_again_is_not_granted(cluster):
    wire = cluster.connect(JOBS)
    expire_before_reply(cluster, wire)

    cluster.refuse(later_writes(cluster), "bad_request")

    assert wire.read().startswith(b"-ERR")


def test_a_repeated_lock_that_survives_a_second_outage_is_granted(cluster):
    wire = cluster.connect(JOBS)
    expire_before_reply(cluster, wire)
    is_repetition = later_writes(cluster)
    cluster.refuse(is_repetition, "no_leader")
    wait_until(lambda: any(map(is_repetition, cluster.writes)), "the lock is repeated")
    with cluster.losing_majority_after_a_write():
        cluster.refuse(lambda request: not is_repetition(request), "no_leader")
    cluster.pass_deadlines()

    cluster.recover()

    assert (wire.read(), cluster.names) == (OK, ["a"])


def test_a_slow_repetition_is_not_checked_again(cluster):
    wire = cluster.connect(JOBS)
    expire_before_reply(cluster, wire, "SET a 1 NX EX 2")
    cluster.delay(later_writes(cluster))
    cluster.refuse(lambda _: False, "no_leader")
    cluster.await_delayed()
    cluster.advance(3)
    cluster.forget_requests()

    cluster.recover()

    assert wire.read() == OK
    assert all(map(is_write, filter(mentions("a"), list(cluster.node.requests))))


@needs_lua
@pytest.mark.processes
def test_a_lock_in_a_transaction_with_a_script_is_not_repeated(cluster):
    wire = cluster.connect(JOBS)
    count = expire_before_reply(cluster, wire, f"MULTI; {LOCK}; EVAL 'return 1' 0; EXEC")

    cluster.recover()

    assert (read(wire, count)[-1], cluster.names) == (b"*2\r\n+OK\r\n:1\r\n", [])


@pytest.mark.parametrize("later", ["SETNX a 2", "SET a 2 NX", "SET a 2 NX GET", "MSETNX a 2 b 2"])
def test_a_later_write_whose_condition_failed_does_not_grant_an_expired_lock(cluster, later):
    wire = cluster.connect(JOBS)
    count = expire_before_reply(cluster, wire, f"{LOCK}; {later}")
    cluster.store.ask("set", key=f"redis/{JOBS}/a".encode(), value=b"another holder")

    cluster.recover()

    assert read(wire, count)[0] == b"$-1\r\n"
