"""``SET NX`` does not grant a lock that has expired while its reply was delayed."""

import math
import re
import time
from unittest.mock import patch

import pytest

from raftcache.gateway.redis.backend import expired_locks
from raftcache.gateway.redis.execution.pipeline import Pipeline
from tests.support.lua import needs_lua
from tests.support.redis_cluster import JOBS, OK, is_write, mentions, read, run, send

NIL = b"$-1\r\n"
ONE = b":1\r\n"
LOCK = "SET a 1 NX EX 30"
KEY = f"redis/{JOBS}/a".encode()


def begin_outage(cluster, text, *, expires_keys=True):
    """Apply the commands, and delay their replies. Return a function that ends the outage."""
    wire = cluster.connect(JOBS)
    for source in re.findall("EVAL ('.*?')", text):  # An unknown script shares no commit.
        run(wire, f"SCRIPT LOAD {source}")
    cluster.forget_requests()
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
        (f"{LOCK}; INCR n; SET b 1 NX EX 9; {LOCK}", [OK, ONE, OK, NIL], "abn"),
        (f"{LOCK}; GET a; INCR n", [OK, b"$1\r\n1\r\n", ONE], "an"),
        (f"{LOCK}; DEL a", [OK, ONE], ""),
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
    assert cluster.wire.read() == ONE


def stall(cluster, database, pipelines, meanwhile):
    """Apply the first write of the pipelines, and answer it after 3 s. Return all replies."""
    wires = [cluster.connect(database) for _ in pipelines]
    with cluster.losing_majority_after_a_write():
        counts = []
        # The gateway stands still, so it finds the commands of all connections at once.
        cluster.advance(0, lambda: counts.extend(map(send, wires, pipelines)))
    cluster.advance(3)
    meanwhile()
    cluster.forget_requests()
    cluster.recover()
    return [reply for replies in map(read, wires, counts) for reply in replies]


@pytest.mark.parametrize(
    ("database", "connections", "ttl", "key_bytes"),
    [
        (0, 1, "EX 2", 2),
        (0, 60, "PX 2000", 2),
        (JOBS, 1, "PX 2000", 2),
        (JOBS, 60, "EX 2", 2),
        (0, 20, "EX 2", 2_048),
    ],
)
def test_late_locks_share_requests_and_each_gets_its_own_reply(
    cluster, database, connections, ttl, key_bytes
):
    names = [str(number).zfill(key_bytes) for number in range(60)]
    keys = [f"redis/{database}/{name}".encode() for name in names]
    locks = [f"SET {name} 1 NX {ttl}" for name in names]
    each = len(locks) // connections
    pipelines = ["; ".join(locks[start : start + each]) for start in range(0, len(locks), each)]

    def expire_two_of_three_and_take_one():
        for expired, taken in zip(keys[1::3], keys[2::3], strict=True):
            for key in (expired, taken):
                cluster.store.ask("set_deadline", key=key, ttl_ms=0, if_ttl=True)
            cluster.store.ask("set", key=taken, value=b"1")

    replies = stall(cluster, database, pipelines, expire_two_of_three_and_take_one)

    assert replies == [OK, OK, NIL] * 20
    assert sorted(cluster.names) == names
    assert cluster.node.count_distinct(0) < 20


def test_an_expired_lock_that_no_longer_fits_fails_alone(cluster):
    with cluster.losing_majority_after_a_write():
        count = send(cluster.wire, "; ".join(f"SET {name} 1 NX EX 2" for name in "abc"))
    cluster.advance(3)
    for key in cluster.store.values:
        cluster.store.ask("delete", key=key)
    first = cluster.writes[0]["seq"]
    cluster.refuse(lambda sent: sent.get("seq", 0) > first and mentions("b")(sent), "over_quota")

    assert [reply.split()[0] for reply in read(cluster.wire, count)] == [b"+OK", b"-OOM", b"+OK"]
    assert sorted(cluster.names) == ["a", "c"]


@pytest.mark.parametrize("database", [0, JOBS])
def test_a_lock_that_is_answered_in_time_takes_the_fast_path(cluster, monkeypatch, database):
    wire = cluster.connect(database)
    monkeypatch.setattr(expired_locks, "LATE_SECONDS", math.inf)
    with patch.object(
        Pipeline, "_on_outcome", autospec=True, side_effect=Pipeline._on_outcome
    ) as general_path:
        assert run(wire, LOCK) + run(wire, LOCK) == [OK, NIL]

    general_path.assert_not_called()


def script(*commands):
    """Return an ``EVAL`` that calls commands on keys that it does not declare."""
    calls = ['redis.call("{}")'.format(command.replace(" ", '", "')) for command in commands]
    return f"EVAL '{' '.join(calls)} return 1' 0"


@needs_lua
@pytest.mark.processes
@pytest.mark.parametrize(
    ("text", "replies", "names"),
    [
        (f"{LOCK}; {script()}", [OK, ONE], "a"),
        (f"{LOCK} GET; {script()}", [NIL, ONE], "a"),
        (f"SET a 1 NX EXAT {{in_30_seconds}}; {script()}", [OK, ONE], "a"),
        (f"{LOCK}; {script('GET a', 'INCR n')}", [OK, ONE], "an"),
        (f"{LOCK}; SET b 1 NX EX 9; {LOCK}; {script()}", [OK, OK, NIL, ONE], "ab"),
        (f"{LOCK}; {script('DEL a')}; {LOCK}; {script()}", [OK, ONE, OK, ONE], "a"),
        (f"{LOCK}; {script('DEL a', 'INCR n')}", [OK, ONE], "n"),
        (f"{LOCK}; {script('INCR a')}", [OK, ONE], ""),
        (f"{LOCK}; {script('EXPIRE a 5')}", [OK, ONE], ""),
        (f"{LOCK}; {script('RENAME a b')}", [OK, ONE], ""),
        (f"{LOCK}; APPEND a x; {script()}", [OK, b":2\r\n", ONE], ""),
        (script("SET a 1 NX EX 30"), [ONE], ""),
    ],
)
def test_a_lock_between_scripts_is_repeated_unless_they_change_it(cluster, text, replies, names):
    text = text.format(in_30_seconds=int(time.time()) + 30)
    end_outage = begin_outage(cluster, f"{script()}; {text}")
    assert "a" not in cluster.names

    assert end_outage() == [ONE, *replies]
    assert sorted(cluster.names) == list(names)


@needs_lua
@pytest.mark.processes
@pytest.mark.parametrize("last", [script(), script("INCR n")])
def test_a_lock_between_scripts_that_another_client_has_taken_is_refused(cluster, last):
    end_outage = begin_outage(cluster, f"{script()}; {LOCK}; {last}")
    cluster.store.ask("set", key=KEY, value=b"1")

    assert end_outage() == [ONE, NIL, ONE]


@needs_lua
@pytest.mark.processes
@pytest.mark.parametrize("other", [script(), script("INCR n")])
def test_a_lock_between_scripts_that_has_survived_the_outage_is_granted(cluster, other):
    end_outage = begin_outage(cluster, f"{other}; {LOCK}; {other}", expires_keys=False)

    assert end_outage() == [ONE, OK, ONE]
    assert len(cluster.writes) == 1


@needs_lua
@pytest.mark.processes
@pytest.mark.parametrize("expires_keys", [True, False])
@pytest.mark.parametrize("size", [1, 1_000])
def test_a_lock_that_replaces_a_key_which_a_script_has_deleted_is_granted(
    cluster, size, expires_keys
):
    cluster.store.ask("set", key=KEY, value=b"old")
    text = f"{script('DEL a')}; SET a {'x' * size} NX EX 30; {script()}"
    end_outage = begin_outage(cluster, text, expires_keys=expires_keys)

    assert end_outage() == [ONE, OK, ONE]
    assert cluster.names == ["a"]


@needs_lua
@pytest.mark.processes
@pytest.mark.parametrize("database", [0, JOBS])
@pytest.mark.parametrize("seconds", [2, 60])
def test_locks_share_the_commit_of_scripts(cluster, database, seconds):
    wire = cluster.connect(database)
    run(wire, "PFADD visitors 0")
    cluster.forget_requests()

    run(wire, "; ".join(f"PFADD visitors {n}; SET {n} 1 NX EX {seconds}" for n in range(20)))

    assert len(cluster.writes) < 20
