"""Waiting changes no result, whatever a command waits for."""

import time
from contextlib import contextmanager
from itertools import product
from types import SimpleNamespace

import pytest

from raftcache.gateway.redis.commands import databases
from raftcache.gateway.redis.commands.databases import unix_ms
from raftcache.gateway.redis.commands.expiry import UNITS
from raftcache.gateway.redis.commands.table import COMMANDS
from raftcache.gateway.redis.scripts.messages import SMALL_CALLS
from raftcache.limits import HOLD_MS_MAX
from tests.support.notifications import event, received, subscribe
from tests.support.redis_cluster import (
    COMMAND_SECONDS,
    JOBS,
    OK,
    Cluster,
    has_reply,
    is_write,
    read,
    run,
    send,
)
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow

NULL = b"*-1\r\n"
LARGE_WRITE = "ZADD large" + " 1 a" * 3_000
WAIT_SECONDS = 600
TTL_SECONDS = 1_000
SLACK_SECONDS = 300
"""A test takes less real time than this."""


@pytest.fixture(scope="module")
def lua_cluster():
    with Cluster() as running:
        yield running


@pytest.fixture
def cluster(lua_cluster, monkeypatch):
    """Return the module's cluster. Its gateway's wall clock is ``ahead_seconds`` ahead."""
    lua_cluster.ahead_seconds = 0
    wall_clock = SimpleNamespace(time_ns=lambda: time.time_ns() + lua_cluster.ahead_seconds * 10**9)
    monkeypatch.setattr(databases, "time", wall_clock)
    yield lua_cluster
    lua_cluster.reset()


# The reasons to wait. Each delays the writes to the key `k` within its block.


@contextmanager
def lock(cluster, database=JOBS):
    cluster.store.ask("redis_transaction", step="begin", transaction=1, databases=[database])
    try:
        yield
    finally:
        cluster.store.ask("redis_transaction", step="abort", transaction=1)


@contextmanager
def reservation(cluster):
    owner = cluster.connect(JOBS)
    cluster.delay(lambda request: request.get("step") == "begin" and not request["read_only"])
    count = send(owner, f"MULTI; {LARGE_WRITE}; EXEC")
    cluster.await_delayed()
    yield
    cluster.recover()
    read(owner, count)


@contextmanager
def memory(cluster):
    """Let the leader keep the writes of the key `k`, as it does while it evicts other keys."""
    entries = cluster.store.server.router.writes._entries
    propose = entries.propose_writes

    def propose_others(writes, size):
        kept = [write for write in writes if b"/k" in write.frame]
        return kept + propose([write for write in writes if write not in kept], size)

    with pytest.MonkeyPatch.context() as patches:
        patches.setattr(entries, "propose_writes", propose_others)
        yield
    cluster.store.ask("set", key=b"other", value=b"")  # The simulated leader gets a turn.
    cluster.store.delete(b"other")


@contextmanager
def write_barrier(cluster):
    cluster.store.ask("redis_hold", hold=1, hold_ms=HOLD_MS_MAX, databases=[JOBS])
    try:
        yield
    finally:
        cluster.store.ask("redis_hold", hold=1, hold_ms=0)


@contextmanager
def outage(cluster):
    cluster.lose_majority()
    yield
    cluster.recover()


@contextmanager
def slow_network(cluster):
    cluster.delay(is_write)
    yield
    cluster.recover()


@contextmanager
def lost_request(cluster):
    """Drop the writes of the block, so that only a later retry arrives."""
    cluster.delay(is_write)
    yield
    cluster.node.in_thread(cluster.node.lost.clear)
    cluster.delay(lambda _request: False)
    cluster.pass_deadlines()


REASONS_OF_WRITES = [lock, reservation, memory, write_barrier]
REASONS = [*REASONS_OF_WRITES, outage, slow_network]
REASONS_AT_GATEWAY = [lock, reservation, outage, lost_request]
"""``test_absolute_expiries.py`` tests the waits at the leader."""


def await_arrival(cluster):
    """Let the gateway handle the commands that were sent, as far as it can without a script."""
    for _ in range(3):
        cluster.settle()
        cluster.forget_requests()


def pass_timeouts(cluster):
    """Pass more than the time limit of a command, in steps that no single read exceeds."""
    for _ in range(5):
        await_arrival(cluster)
        cluster.advance(COMMAND_SECONDS / 4)
    await_arrival(cluster)


def script(*texts):
    calls = [", ".join(map(repr, text.split())) for text in texts]
    source = " ".join(f"redis.call({call})" for call in calls)
    return f'EVAL "{source}" 1 k'


# Pops

LISTS = "RPUSH k job; RPUSH other job job"
SORTED_SETS = "ZADD k 1 job; ZADD other 1 job 2 job2"
BLOCKING = {
    "blpop": (LISTS, "BLPOP k other 1"),
    "brpop": (LISTS, "BRPOP k other 1"),
    "blmpop": (LISTS, "BLMPOP 1 2 k other LEFT"),
    "blmove": ("RPUSH k job", "BLMOVE k k LEFT RIGHT 1"),
    "brpoplpush": ("RPUSH k job", "BRPOPLPUSH k k 1"),
    "bzpopmin": (SORTED_SETS, "BZPOPMIN k other 1"),
    "bzpopmax": (SORTED_SETS, "BZPOPMAX k other 1"),
    "bzmpop": (SORTED_SETS, "BZMPOP 1 2 k other MIN"),
    "xread": ("XADD k 1-1 f job", "XREAD BLOCK 1000 STREAMS k 0"),
    "xreadgroup": (
        "XADD k 1-1 f job; XADD k 1-2 f job; XGROUP CREATE k g 0",
        "XREADGROUP GROUP g c COUNT 1 BLOCK 1000 STREAMS k >",
    ),
}
"""For each blocking command, keys that two such commands never find empty."""


@pytest.mark.parametrize("reason", REASONS)
@pytest.mark.parametrize("name", [row.name for row in COMMANDS.values() if row.block])
def test_blocking_command_does_not_time_out_on_keys_that_were_never_empty(cluster, name, reason):
    fill, text = BLOCKING[name]
    workers = [cluster.connect(JOBS) for _ in range(2)]
    run(workers[0], fill)

    with reason(cluster):
        for worker in workers:
            send(worker, text)
        pass_timeouts(cluster)

    assert [b"job" in worker.read() for worker in workers] == [True, True]


@pytest.mark.parametrize("database", [0, JOBS])
def test_second_pop_times_out_only_after_the_first_has_emptied_the_list(cluster, database):
    first, second = cluster.connect(database), cluster.connect(database)
    run(first, "RPUSH k job")

    with lock(cluster, database):
        send(first, "BLPOP k 1")
        await_arrival(cluster)
        send(second, "BLPOP k 1")
        pass_timeouts(cluster)
        assert not has_reply(second)

    assert b"job" in first.read()
    assert second.read() == NULL


def test_second_pop_in_a_cache_database_fails_in_an_outage(cluster):
    first, second = cluster.connect(), cluster.connect()
    run(first, "RPUSH k job")

    def has_failed():
        cluster.advance(COMMAND_SECONDS)
        return has_reply(second)

    with lock(cluster, 0):
        send(first, "BLPOP k 1")
        await_arrival(cluster)
        send(second, "BLPOP k 1")
        await_arrival(cluster)
        with outage(cluster):
            wait_until(has_failed, "the pop fails")

    assert second.read().startswith(b"-UNAVAILABLE")


# Expiry times

EXPIRY_COMMANDS = {
    **{f"SET k v {option.decode()} {{}}": unit for option, unit in UNITS.items()},
    **{f"GETEX k {option.decode()} {{}}": unit for option, unit in UNITS.items()},
    "EXPIRE k {}": UNITS[b"EX"],
    "PEXPIRE k {}": UNITS[b"PX"],
    "EXPIREAT k {}": UNITS[b"EXAT"],
    "PEXPIREAT k {} NX": UNITS[b"PXAT"],
}
FORMS = {
    "alone": lambda text: text,
    "transaction": lambda text: f"MULTI; {text}; EXEC",
    "script": script,
    "beside_script": lambda text: f"MULTI; {text}; {script('GET k')}; EXEC",
}


def with_time(template, seconds):
    unit = EXPIRY_COMMANDS[template]
    return template.format((unix_ms() * unit.is_unix_time + seconds * 1_000) // unit.ms)


def run_after_a_wait(cluster, wire, reason, text):
    run(wire, script("GET k"))  # A script would time out if its process started during the wait.
    cluster.forget_requests()
    with reason(cluster):
        count = send(wire, text)
        if reason is lock:
            wait_until(lambda: cluster.writes, "the write has met the lock")
        await_arrival(cluster)
        if reason is lost_request:
            cluster.await_delayed()
        cluster.ahead_seconds = WAIT_SECONDS
        cluster.advance(WAIT_SECONDS)
        cluster.forget_requests()  # A retry from before the wait must not arrive after it.
    return read(wire, count)


@pytest.mark.parametrize("form", FORMS)
@pytest.mark.parametrize(
    ("template", "reason"),
    [
        *product(EXPIRY_COMMANDS, REASONS_AT_GATEWAY[:1]),
        *product(["SET k v PXAT {}", "EXPIRE k {}"], REASONS_AT_GATEWAY[1:]),
    ],
)
def test_only_an_absolute_expiry_time_counts_the_wait(cluster, template, form, reason):
    wire = cluster.connect(JOBS)
    run(wire, "SET k v")

    run_after_a_wait(cluster, wire, reason, FORMS[form](with_time(template, TTL_SECONDS)))

    expected = TTL_SECONDS - WAIT_SECONDS * EXPIRY_COMMANDS[template].is_unix_time
    assert expected - SLACK_SECONDS < int(wire.ask("TTL", "k")[1:]) <= expected


@pytest.mark.parametrize("reason", REASONS_AT_GATEWAY)
def test_time_that_passes_during_the_wait_deletes_the_key(cluster, reason):
    text = f"MULTI; SET k v PXAT {unix_ms() + WAIT_SECONDS * 500}; GET k; EXEC"

    replies = run_after_a_wait(cluster, cluster.connect(JOBS), reason, text)

    assert replies[-1] == b"*2\r\n+OK\r\n$-1\r\n"


@pytest.mark.parametrize("reason", REASONS_AT_GATEWAY)
@pytest.mark.parametrize(
    "rest",
    [LARGE_WRITE, script("GET k"), f"{LARGE_WRITE}; {script()}"],
    ids=["large", "script", "both"],
)
def test_gateway_counts_the_wait_of_a_large_transaction_or_a_script(cluster, reason, rest):
    wire = cluster.connect(JOBS)
    text = f"MULTI; SET k v PXAT {unix_ms() + WAIT_SECONDS * 500}; {rest}; EXEC"

    assert run_after_a_wait(cluster, wire, reason, text)[-1].split()[1] == b"+OK"
    assert wire.ask("EXISTS", "k") == b":0\r\n"


TIMER_FORMS = {
    "small": "MULTI; {}; GET k; EXEC",
    "large": f"MULTI; {{}}; {LARGE_WRITE}; EXEC",
    "with script": f"MULTI; {{}}; {script()}; EXEC",
    "with ping": "MULTI; {}; PING; EXEC",
    "pipelined": f"{LARGE_WRITE}; {{}}",
}


@pytest.mark.parametrize("reason", REASONS_AT_GATEWAY)
@pytest.mark.parametrize("form", TIMER_FORMS)
def test_time_that_passes_during_the_wait_is_an_expiry(cluster, reason, form):
    wire, soon = cluster.connect(JOBS), unix_ms() + WAIT_SECONDS * 500
    run(wire, "MSET b 1 c 1 d 1")
    subscriber = subscribe(cluster.connect(JOBS))
    timers = f"SET a 1 PXAT {soon}; PEXPIREAT b {soon}; GETEX c PXAT {soon}; PEXPIREAT d 1"

    run_after_a_wait(cluster, wire, reason, TIMER_FORMS[form].format(timers))

    ends = [each for each in received(subscriber) if b":expired" in each or b":del" in each]
    assert ends == [*(event("expired", key, JOBS) for key in "abc"), event("del", "d", JOBS)]


def test_time_that_passes_before_a_script_runs_is_an_expiry(cluster):
    wire = cluster.connect(JOBS)
    run(wire, "MSET a 1 b 1")
    subscriber = subscribe(cluster.connect())
    cluster.ahead_seconds = -WAIT_SECONDS  # The Lua process has the real time.
    timers = script(f"PEXPIREAT a {unix_ms() + WAIT_SECONDS * 500}", "PEXPIREAT b 1")

    run_after_a_wait(cluster, wire, lock, f"DEL k; {timers}")

    assert received(subscriber) == [event("expired", "a", JOBS), event("del", "b", JOBS)]


@pytest.mark.parametrize("form", FORMS)
def test_key_does_not_expire_early_if_the_clock_of_the_leader_is_ahead(cluster, form):
    wire = cluster.connect(JOBS)
    cluster.ahead_seconds = -WAIT_SECONDS

    run(wire, FORMS[form](with_time("SET k v PXAT {}", TTL_SECONDS)))

    assert int(wire.ask("TTL", "k")[1:]) > TTL_SECONDS - SLACK_SECONDS


def test_late_reply_to_begin_does_not_shorten_a_time_to_live(cluster):
    wire = cluster.connect(JOBS)

    def delay_reply(request, reply):
        if request.get("step") == "begin":
            cluster.ahead_seconds += WAIT_SECONDS // 2
        return reply

    cluster.node.edit = delay_reply
    run(wire, f"MULTI; {with_time('SET k v PXAT {}', TTL_SECONDS)}; {LARGE_WRITE}; EXEC")

    # The node's time has stood still, so the delay of the last reply must not be subtracted.
    assert int(wire.ask("TTL", "k")[1:]) > TTL_SECONDS - cluster.ahead_seconds


@pytest.mark.parametrize(
    ("later", "names"),
    [
        (["RPUSH k b"], []),
        (["LSET k 0 b"], []),
        (["RENAME k other", "RPUSH other b"], []),
        (["COPY k other", "PERSIST k"], ["k"]),
        (["EXPIRE k 1000"], ["k"]),
        (["DEL k", "RPUSH k b"], ["k"]),
    ],
)
def test_script_stays_atomic_if_its_expiry_time_passes_before_the_commit(cluster, later, names):
    wire = cluster.connect(JOBS)
    run(wire, "RPUSH k a")
    text = script(f"PEXPIREAT k {unix_ms() + WAIT_SECONDS * 500}", *later)

    assert run_after_a_wait(cluster, wire, lost_request, text) == [b"$-1\r\n"]
    assert cluster.names == names


# Transactions that only read

READS = {
    "commands": "GET k",
    "script": script("GET k"),
    "many_commands": "; ".join(["GET k"] * 11_000),
    "many_commands_and_script": "; ".join(["GET k"] * SMALL_CALLS + [script("GET k")]),
    "long_script": f"""EVAL "for _ = 0, {SMALL_CALLS} do redis.call('GET', 'k') end" 1 k""",
    "computed": "; ".join(["GET k"] * SMALL_CALLS + ["SUNION a b"]),
}


@pytest.mark.parametrize("reason", REASONS_OF_WRITES)
@pytest.mark.parametrize("reads", READS)
def test_transaction_that_only_reads_neither_locks_nor_waits(cluster, reads, reason):
    wire = cluster.connect(JOBS)
    assert run(wire, "SET k v; WATCH k") == [OK, OK]

    with reason(cluster):
        cluster.forget_requests()
        reply = run(wire, f"MULTI; GET k; {READS[reads]}; EXEC")[-1]

    assert reply.split()[1:3] == [b"$1", b"v"]
    begins = [request for request in cluster.writes if request.get("step") == "begin"]
    locks = {request["transaction"] for request in begins if not request["read_only"]}
    assert len(locks) <= (reason is reservation)


def test_long_transaction_with_a_reading_script_takes_no_lock(cluster):
    run(cluster.wire, f"MULTI; {READS['many_commands_and_script']}; EXEC")

    begins = [request for request in cluster.writes if request.get("step") == "begin"]
    assert [request["read_only"] for request in begins] == [True]


def test_large_transaction_whose_last_script_writes_waits_for_the_lock(cluster):
    wire = cluster.connect(JOBS)

    with lock(cluster):
        count = send(wire, f"MULTI; {READS['many_commands_and_script']}; {script('INCR k')}; EXEC")
        cluster.await_answered(lambda request: request.get("step") == "locks")
        assert cluster.names == []

    read(wire, count)
    assert wire.ask("GET", "k") == b"$1\r\n1\r\n"
