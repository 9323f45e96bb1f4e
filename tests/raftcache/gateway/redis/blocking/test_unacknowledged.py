"""When delivered pops are acknowledged, and which elements return if the gateway dies earlier."""

import pytest

from raftcache.common.system.tcp_keepalive import reset_on_close
from raftcache.gateway.redis.blocking import unacknowledged
from raftcache.gateway.redis.blocking.waiters import POPS_MAX
from raftcache.gateway.redis.commands.collections.blocking_pops import ROWS
from raftcache.gateway.redis.commands.pops import GROUP_READS, POPS
from raftcache.operations import HELD_PREFIX
from raftcache.store.state.sessions import SessionLimits
from tests.support.redis_cluster import JOBS, OK, Cluster, has_reply, operations_in, run, send
from tests.support.redis_gateway import command
from tests.support.waiting import wait_until

KEEP_SECONDS = 10_000
FILL = "RPUSH list 1 2 3; ZADD sorted 1 a 2 b 3 c"
READ = "LRANGE list 0 -1; ZRANGE sorted 0 -1 WITHSCORES"
BLOCKING_POPS = [
    *("BLPOP list 0", "BRPOP list 0", "BLMPOP 0 1 list LEFT COUNT 2"),
    *("BZPOPMIN sorted 0", "BZPOPMAX sorted 0", "BZMPOP 0 1 sorted MIN COUNT 2"),
]
BLOCKING_MOVES = ["BLMOVE list other LEFT LEFT 0", "BRPOPLPUSH list other 0"]
PLAIN_POPS = [
    *("LPOP list", "RPOP list", "LMPOP 1 list LEFT", "LMOVE list other LEFT LEFT", "SPOP set"),
    *("RPOPLPUSH list other", "ZPOPMIN sorted", "ZPOPMAX sorted", "ZMPOP 1 sorted MIN"),
]


@pytest.fixture(autouse=True)
def _long_time_limit(monkeypatch):
    monkeypatch.setattr(unacknowledged, "KEEP_SECONDS", KEEP_SECONDS)


@pytest.fixture
def worker(cluster):
    """Return a connection that has popped the only job."""
    return take_job(cluster)


def take_job(cluster, database=JOBS):
    wire = cluster.connect()
    assert run(wire, f"SELECT {database}; RPUSH jobs 1; BLPOP jobs 0")[-1] == command("jobs", 1)
    return wire


def held_keys(cluster):
    """Return the keys of the unacknowledged pops, after any acknowledgement that is due."""
    for _ in range(2):
        cluster.settle()
        assert cluster.wire.ask("SET", "shares-the-commit", 1) == OK
    return [key for key in cluster.store.values if key.startswith(HELD_PREFIX)]


def end_session(cluster):
    """End the gateway's session, as the cluster does after the gateway has died."""
    held_keys(cluster)
    cluster.store.ask("session_close", session=cluster.writes[-1]["session"])


@pytest.mark.completeness
def test_the_examples_cover_all_pops():
    names = [text.split()[0].lower() for text in BLOCKING_POPS + BLOCKING_MOVES + PLAIN_POPS]
    assert set(names) == POPS - GROUP_READS >= {row.name for row in ROWS}


@pytest.mark.parametrize("text", BLOCKING_POPS)
@pytest.mark.parametrize("has_backlog", [False, True])
def test_delivered_elements_return_if_the_gateway_dies(cluster, text, has_backlog):
    worker, producer = cluster.connect(JOBS), cluster.connect(JOBS)
    before = run(cluster.wire, f"{FILL}; {READ}")[2:]
    if has_backlog:
        run(producer, FILL)
    send(worker, text)
    if not has_backlog:
        run(producer, f"BLPOP none 0.001; {FILL}")
    worker.read()
    assert run(worker, f"HSET started job 1; {READ}")[1:] != before

    end_session(cluster)

    assert run(producer, READ) == before


@pytest.mark.parametrize("text", BLOCKING_MOVES)
def test_a_move_is_not_repeated(cluster, text):
    run(cluster.connect(JOBS), f"{FILL}; {text}")
    assert not held_keys(cluster)


@pytest.mark.parametrize(
    "text",
    ["RPUSH jobs 1", "MULTI; HDEL holders 1; LPUSH jobs 1; EXEC", "LMOVE busy jobs LEFT LEFT"],
)
def test_an_element_that_another_connection_has_pushed_back_is_not_doubled(cluster, worker, text):
    run(cluster.connect(JOBS), f"RPUSH busy 1; {text}")

    end_session(cluster)

    assert worker.ask("LRANGE", "jobs", 0, -1) == command(1)


def test_only_the_last_pop_of_each_connection_returns(cluster):
    first, second = cluster.connect(JOBS), cluster.connect(JOBS)
    run(first, "RPUSH jobs 1 2 3 4 5 6; BLPOP jobs 0; BLPOP jobs 0; BLPOP jobs 0")
    run(second, "BLPOP jobs 0; BLPOP jobs 0")
    wait_until(lambda: len(held_keys(cluster)) == 2)

    end_session(cluster)

    assert first.ask("LRANGE", "jobs", 0, -1) == command(3, 5, 6)


@pytest.mark.parametrize(
    "text", [*BLOCKING_POPS, *BLOCKING_MOVES, *PLAIN_POPS, "MULTI; LPOP list; EXEC"]
)
def test_the_next_pop_acknowledges_even_if_it_finds_nothing(cluster, worker, text):
    assert held_keys(cluster)
    send(worker, text)
    wait_until(lambda: not held_keys(cluster))
    assert "jobs" not in cluster.names


@pytest.mark.parametrize("resets", [False, True])
def test_a_client_acknowledges_by_closing_its_connection(cluster, worker, resets):
    assert held_keys(cluster)
    if resets:
        reset_on_close(worker.socket)
    worker.close()
    wait_until(lambda: not held_keys(cluster))
    assert "jobs" not in cluster.names


def test_a_client_acknowledges_with_quit(cluster, worker):
    assert worker.ask("QUIT") == OK
    wait_until(lambda: not held_keys(cluster))


def test_a_client_acknowledges_while_the_delivery_is_being_recorded(cluster):
    cluster.delay(lambda request: any(each["op"] == "expire" for each in operations_in(request)))
    worker = take_job(cluster)
    cluster.await_delayed()
    assert worker.ask("QUIT") == OK
    assert worker.socket.recv(1) == b""
    cluster.settle()

    cluster.recover()

    wait_until(lambda: not held_keys(cluster))
    assert "jobs" not in cluster.names


def test_a_pop_is_acknowledged_at_the_time_limit(cluster, worker):
    cluster.advance(0.9 * KEEP_SECONDS)
    assert held_keys(cluster)
    cluster.advance(0.1 * KEEP_SECONDS)
    wait_until(lambda: not held_keys(cluster))
    assert "jobs" not in cluster.names


def test_an_outage_that_outlasts_the_lease_requeues_nothing(cluster, worker):
    session = cluster.writes[-1]["session"]
    cluster.lose_majority()
    cluster.advance(KEEP_SECONDS)
    cluster.pass_deadlines(2)
    cluster.recover()

    wait_until(lambda: not any(key.startswith(HELD_PREFIX) for key in cluster.store.values))

    assert cluster.writes[-1]["session"] != session
    assert "jobs" not in cluster.names


def test_a_planned_stop_requeues_nothing(cluster, worker):
    cluster.gateway.stop()
    assert not cluster.names


def test_a_flush_discards_a_delivered_pop(cluster, worker):
    assert worker.ask("FLUSHDB") == OK
    end_session(cluster)
    assert "jobs" not in cluster.names


@pytest.mark.parametrize(("database", "mode"), [(0, "return"), (JOBS, "drop")])
def test_other_pops_are_acknowledged_after_their_reply(database, mode):
    with Cluster(unconfirmed_pops=mode) as cluster:
        take_job(cluster, database)
        wait_until(lambda: not held_keys(cluster))


@pytest.fixture
def at_the_limit(cluster, worker, monkeypatch):
    """Keep as many pops as the gateway may, and fill the keys of the examples."""
    assert SessionLimits().bound_keys >= 2 * unacknowledged.KEPT_MAX
    monkeypatch.setattr(unacknowledged, "KEPT_MAX", 2)
    run(take_job(cluster), FILL)


@pytest.mark.parametrize("text", BLOCKING_POPS)
def test_a_new_pop_waits_while_too_many_are_kept(cluster, worker, at_the_limit, text):
    kept, waiting = held_keys(cluster), cluster.connect(JOBS)
    send(waiting, text)
    cluster.advance(KEEP_SECONDS / 2)
    assert held_keys(cluster) == kept
    assert not has_reply(waiting)

    worker.close()

    assert waiting.read().startswith((b"*2", b"*3"))


@pytest.mark.parametrize("text", BLOCKING_MOVES + PLAIN_POPS)
def test_the_limit_does_not_delay_pops_that_are_not_kept(cluster, at_the_limit, text):
    run(cluster.connect(JOBS), "RPUSH many" + " 1" * 2 * POPS_MAX)
    for _ in range(POPS_MAX + 1):
        send(cluster.connect(JOBS), "BLPOP many 0")
    cluster.settle()

    assert not run(cluster.connect(JOBS), text)[0].startswith(b"-")
    assert run(cluster.wire, "RPUSH tokens 1; BLPOP tokens 0")[1] == command("tokens", 1)


def test_a_worker_that_pops_again_makes_room_for_itself(worker, at_the_limit):
    assert worker.ask("BLPOP", "list", 0) == command("list", 1)


def test_a_blocked_pop_times_out_at_the_limit(cluster, at_the_limit):
    waiting = cluster.connect(JOBS)
    send(waiting, f"BLPOP later {KEEP_SECONDS / 4}")
    cluster.settle()
    run(cluster.connect(JOBS), "RPUSH later 1")

    cluster.advance(KEEP_SECONDS / 2)

    assert waiting.read() == b"*-1\r\n"
    assert waiting.ask("LLEN", "later") == b":1\r\n"


def test_a_pop_that_waits_at_the_limit_does_not_delay_a_stop(cluster, at_the_limit):
    waiting = cluster.connect(JOBS)
    send(waiting, "BLPOP list 0")
    cluster.settle()

    cluster.gateway.stop()

    assert waiting.is_closed()
    assert sorted(cluster.names) == ["list", "sorted"]


def test_an_acknowledgement_shares_the_request_of_the_next_pop(cluster, monkeypatch):
    monkeypatch.setattr(unacknowledged, "COLLECT_SECONDS", KEEP_SECONDS)
    worker = cluster.connect(JOBS)
    run(worker, "RPUSH jobs 1 2 3 4 5; BLPOP jobs 0")
    cluster.forget_requests()

    for _ in range(3):
        cluster.settle()
        run(worker, "BLPOP jobs 0")

    requests = [[operation["op"] for operation in operations_in(write)] for write in cluster.writes]
    monkeypatch.setattr(unacknowledged, "COLLECT_SECONDS", 0)
    held_keys(cluster)  # This sends the deferred record of the last delivery.
    assert requests == [["collection", "delete"]] * 3
