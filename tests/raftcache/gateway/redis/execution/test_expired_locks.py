"""``SET NX`` does not grant a lock that has expired while its reply was delayed."""

import time

import pytest

from tests.support.lua import needs_lua
from tests.support.redis_cluster import JOBS, OK, is_write, mentions, read, run, send

NIL = b"$-1\r\n"
LOCK = "SET a 1 NX EX 30"
KEY = f"redis/{JOBS}/a".encode()


def begin_outage(cluster, text, *, expires_keys=True):
    """Apply the commands, and delay their replies. Return a function that ends the outage."""
    wire = cluster.connect(JOBS)
    with cluster.losing_majority_after_a_write():
        count = send(wire, text)
    cluster.pass_deadlines()
    if expires_keys:
        for key in cluster.store.values:
            cluster.store.ask("set_deadline", key=key, ttl_ms=0, if_ttl=True)

    def end():
        cluster.recover()
        return read(wire, count)

    return end


@pytest.mark.parametrize(
    ("text", "replies", "names"),
    [
        (LOCK, [OK], "a"),
        ("set a 1 px 30000 nx", [OK], "a"),
        (f"{LOCK} GET", [NIL], "a"),
        (f"{LOCK}; INCR n; SET b 1 NX EX 9; {LOCK}", [OK, b":1\r\n", OK, NIL], "abn"),
        (f"{LOCK}; GET a; INCR n", [OK, b"$1\r\n1\r\n", b":1\r\n"], "an"),
        (f"{LOCK}; DEL a", [OK, b":1\r\n"], ""),
        (f"{LOCK}; INCR a", [OK, b":2\r\n"], ""),
        (f"MULTI; {LOCK}; EXEC", [OK, b"+QUEUED\r\n", b"*1\r\n" + OK], ""),
        ("SET a 1 EX 30", [OK], ""),
    ],
)
def test_only_a_lone_set_nx_is_repeated(cluster, text, replies, names):
    end_outage = begin_outage(cluster, text)
    assert "a" not in cluster.names

    assert end_outage() == replies
    assert sorted(cluster.names) == list(names)


@pytest.mark.parametrize(
    ("options", "reply"), [("EX 30", NIL), ("EX 30 GET", b"$1\r\n1\r\n"), ("EXAT {}", NIL)]
)
def test_a_lock_that_another_client_has_taken_with_an_equal_value_is_refused(
    cluster, options, reply
):
    end_outage = begin_outage(cluster, f"SET a 1 NX {options}".format(int(time.time()) + 30))
    cluster.store.ask("set", key=KEY, value=b"1")

    assert end_outage() == [reply]


def test_a_lock_that_has_survived_the_outage_is_granted_without_a_second_write(cluster):
    end_outage = begin_outage(cluster, f"INCR n; {LOCK}; INCR n", expires_keys=False)

    assert end_outage()[1] == OK
    assert len(cluster.writes) == 1


def test_a_lock_that_was_deleted_within_its_time_to_live_stays_deleted(cluster):
    end_outage = begin_outage(cluster, "SET a 1 NX EX 3600", expires_keys=False)
    cluster.store.ask("delete", key=KEY)

    assert end_outage() == [OK]
    assert not cluster.names


def test_a_lock_that_cannot_be_checked_is_uncertain(cluster):
    with cluster.losing_majority_after_a_write():
        send(cluster.wire, "SET a 1 NX EX 5; INCR n")
    cluster.advance(6)
    cluster.refuse(lambda request: mentions("a")(request) and not is_write(request), "no_leader")

    assert cluster.advance_until_reply(cluster.wire).startswith(b"-UNCERTAIN")
    assert cluster.wire.read() == b":1\r\n"


@needs_lua
@pytest.mark.processes
def test_a_lock_between_scripts_is_repeated(cluster):
    end_outage = begin_outage(cluster, f"EVAL 'return 1' 0; {LOCK}; EVAL 'return 2' 0")

    assert end_outage() == [b":1\r\n", OK, b":2\r\n"]
    assert cluster.names == ["a"]


@needs_lua
@pytest.mark.processes
@pytest.mark.parametrize(("seconds", "is_shared"), [(60, True), (2, False)])
def test_a_lock_that_outlasts_the_timeout_shares_a_commit_with_scripts(cluster, seconds, is_shared):
    run(cluster.wire, "PFADD visitors 0")
    cluster.forget_requests()

    run(
        cluster.wire, "; ".join(f"PFADD visitors {n}; SET {n} 1 NX EX {seconds}" for n in range(20))
    )

    assert (len(cluster.writes) < 20) == is_shared
