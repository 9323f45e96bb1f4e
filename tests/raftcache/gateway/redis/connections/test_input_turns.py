"""Large commands wait outside the gateway while it has a backlog, and all are served in turn."""

import gc
import math
from concurrent.futures import ThreadPoolExecutor
from socket import SHUT_WR

import pytest

from raftcache.client.connections.asyncio import request_queue
from raftcache.errors import RequestError
from raftcache.gateway.redis.backend import command_queue
from raftcache.gateway.redis.connections import input_turns
from raftcache.gateway.redis.limits import (
    BACKLOG_BYTES_MAX,
    BACKLOG_COMMANDS_MIN,
    SMALL_INPUT_BYTES,
)
from raftcache.gateway.redis.scripts.group_runs import GroupRun
from tests.support.fake_node import refusal
from tests.support.lua import needs_lua
from tests.support.redis_backlog import (
    LARGE,
    count_running,
    count_waiting,
    fill_backlog,
    send_and_wait,
    server_of,
)
from tests.support.redis_cluster import (
    COMMAND_SECONDS,
    JOBS,
    OK,
    has_reply,
    is_write,
    mentions,
    names_in,
    read,
)
from tests.support.redis_gateway import command
from tests.support.waiting import wait_until

SET_SCRIPT = "return redis.call('SET', KEYS[1], ARGV[1])"
SET = ("SET", "k", LARGE)
INPUTS = [
    pytest.param([SET], id="command"),
    pytest.param([("MSET", *["k", bytes(100)] * 999, "k", LARGE[:999])], id="many arguments"),
    pytest.param([("MULTI",), SET, ("EXEC",)], id="transaction"),
    pytest.param([("EVAL", SET_SCRIPT, 1, "k", LARGE)], id="script", marks=needs_lua),
]


def connection_of(cluster, wire):
    address = wire.socket.getsockname()
    return next(each for each in server_of(cluster)._connections if each.client.address == address)


def encoded(commands):
    return b"".join(command(*each) for each in commands)


@pytest.mark.parametrize("database", [0, JOBS])
@pytest.mark.parametrize("commands", INPUTS)
def test_large_input_waits_for_the_backlog(cluster, monkeypatch, commands, database):
    first = fill_backlog(cluster, monkeypatch)
    wire = send_and_wait(cluster, cluster.connect(database), encoded(commands))
    cluster.advance(1)
    assert (count_waiting(cluster), count_running(cluster)) == (1, len(first))

    cluster.recover()

    assert read(wire, len(commands))[-1].endswith(OK)
    assert [each.read() for each in first] == [OK] * len(first)


def test_a_transaction_of_small_commands_waits_once_it_is_large(cluster, monkeypatch):
    fill_backlog(cluster, monkeypatch)
    wire = cluster.connect()
    wire.ask("MULTI")
    for _ in range(SMALL_INPUT_BYTES // 1_000):
        if not count_waiting(cluster):
            assert wire.ask("SET", "k", bytes(1_000)) == b"+QUEUED\r\n"
            cluster.settle()
    assert count_waiting(cluster) == 1

    cluster.recover()

    assert wire.ask("EXEC").endswith(OK)


@pytest.mark.parametrize("database", [0, JOBS])
def test_small_commands_pass_a_backlog(cluster, monkeypatch, database):
    fill_backlog(cluster, monkeypatch)
    send_and_wait(cluster, cluster.connect(), command(*SET))
    wire = cluster.connect(database)

    assert wire.ask("PING") == b"+PONG\r\n"
    assert wire.ask("SET", "small", bytes(SMALL_INPUT_BYTES - 1_000)) == OK
    assert wire.ask("EXISTS", "small") == b":1\r\n"


def order_of_turns(cluster, monkeypatch, *, abandoned):
    """Let four clients wait, of which the first few give up; return the order of the writes."""
    fill_backlog(cluster, monkeypatch)
    grants, grant = [], input_turns.InputTurns._grant
    wires = [
        send_and_wait(cluster, cluster.connect(), command("SET", number, LARGE))
        for number in range(4)
    ]
    ports = [wire.socket.getsockname()[1] for wire in wires]

    def record(turns, reader):
        grants.append(ports.index(reader.client.address[1]))
        grant(turns, reader)

    monkeypatch.setattr(input_turns.InputTurns, "_grant", record)
    cluster.advance(1)
    for wire in wires[:abandoned]:
        wire.socket.shutdown(SHUT_WR)
    cluster.recover()
    return grants, [wire.read() for wire in wires]


def test_turns_are_given_in_the_order_of_arrival(cluster, monkeypatch):
    assert order_of_turns(cluster, monkeypatch, abandoned=0) == ([0, 1, 2, 3], [OK] * 4)


def test_the_command_of_a_client_that_has_left_is_not_executed(cluster, monkeypatch):
    _, replies = order_of_turns(cluster, monkeypatch, abandoned=1)

    assert replies[0].startswith(b"-ERR the command was not executed, because its client closed")
    assert sorted(cluster.names) == ["1", "2", "3", "page"]


@pytest.mark.parametrize("database", [0, JOBS])
@pytest.mark.parametrize(
    "later",
    [
        pytest.param([("DEL", "source")], id="write"),
        pytest.param([("MULTI",), ("DEL", "source"), ("EXEC",)], id="transaction"),
        pytest.param([("DEL", "source", *range(1_500))], id="large command"),
        pytest.param([("SELECT", 1), ("SET", "sent", 1)], id="other database"),
        pytest.param(
            [("EVAL", "return redis.call('DEL', KEYS[1])", 1, "source")],
            id="script",
            marks=needs_lua,
        ),
    ],
)
def test_a_pipeline_ends_when_its_client_leaves_while_waiting_for_a_turn(
    cluster, monkeypatch, database, later
):
    cluster.connect(database).ask("SET", "source", "job")
    fill_backlog(cluster, monkeypatch)
    pipeline = b"".join(command(*each) for each in [("RPUSH", "copy", LARGE), *later])
    wire = send_and_wait(cluster, cluster.connect(database), pipeline)
    cluster.advance(1)
    wire.socket.shutdown(SHUT_WR)

    cluster.recover()

    replies = b"".join(iter(lambda: wire.socket.recv(65_536), b""))
    assert b"the cluster" not in replies
    assert sorted(cluster.names) == ["page", "source"]


class Reader:
    """A connection that only records its turn."""

    has_turn, running, running_bytes, input_bytes, next_bytes = False, None, 0, 0, 1

    def __init__(self, name, grants):
        self.control_reading = lambda: grants.append(name)


def test_abandoned_commands_give_a_limited_number_of_turns_to_the_newest(cluster):
    grants, turns, abandoned = [], input_turns.InputTurns(), 2 * BACKLOG_COMMANDS_MIN

    async def serve():
        turns.waiting |= dict.fromkeys(Reader(number, grants) for number in range(100))
        for _ in range(abandoned):
            turns.on_abandoned()
        turns._on_timer()

    cluster.gateway.run(serve())

    newest = range(99, 99 - BACKLOG_COMMANDS_MIN, -1)
    assert grants == [*range(abandoned), *newest, *range(abandoned, newest[-1])]


@pytest.mark.parametrize(("missing", "rounds"), [(0, 1), (1, 2)], ids=["fast", "slow"])
def test_commands_count_as_a_backlog_while_they_arrive_fast(cluster, missing, rounds):
    grants, turns = [], input_turns.InputTurns()
    readers = [Reader(number, grants) for number in range(100)]
    for reader in readers:
        reader.next_bytes = BACKLOG_BYTES_MAX

    async def serve():
        turns.waiting |= dict.fromkeys(readers)
        turns._on_timer()
        for number in grants:
            readers[number].input_bytes += input_turns.FAST_BYTES - missing
        turns._on_timer()
        turns.waiting.clear()

    cluster.gateway.run(serve())

    assert len(grants) == rounds * BACKLOG_COMMANDS_MIN


def test_commands_that_stand_still_hold_up_no_others(cluster, monkeypatch):
    stuck = fill_backlog(cluster, monkeypatch)
    wire = send_and_wait(cluster, cluster.connect(JOBS), command(*SET))

    monkeypatch.setattr(input_turns, "STANDSTILL_SECONDS", 0.01)

    assert wire.read() == OK
    assert not any(map(has_reply, stuck))


def test_half_received_commands_hold_up_no_others(cluster, monkeypatch):
    monkeypatch.setattr(input_turns, "BACKLOG_BYTES_MAX", BACKLOG_COMMANDS_MIN * 1_000)
    slow = [cluster.connect() for _ in range(3 * BACKLOG_COMMANDS_MIN)]
    for wire in slow:
        wire.send(command(*SET)[:-10])

    assert cluster.wire.ask(*SET) == OK

    for wire in slow:
        wire.send(command(*SET)[-10:])
    assert [wire.read() for wire in slow] == [OK] * len(slow)


@pytest.mark.parametrize("database", [0, JOBS])
def test_no_deadline_passes_while_the_cluster_answers_a_backlog(cluster, database):
    wires = [cluster.connect(database) for _ in range(6)]
    pending = {f"page{number}" for number in range(len(wires))}
    cluster.delay(lambda request: is_write(request) and not pending.isdisjoint(names_in(request)))
    for number, wire in enumerate(wires):
        wire.send(command("SET", f"page{number}", bytes(200_000)))
        wait_until(lambda number=number: count_running(cluster) > number, "the write is queued")

    for number, wire in enumerate(wires):
        cluster.advance(COMMAND_SECONDS / 3)
        pending.remove(f"page{number}")  # The gateway's next retry arrives.
        assert wire.read() == OK


@needs_lua
def test_no_deadline_passes_while_a_backlog_of_scripts_is_committed(cluster):
    """The scripts share a key, and each waits for the batch before it."""
    wires = [cluster.connect() for _ in range(4)]
    for number, wire in enumerate(wires):
        script = ("EVAL", SET_SCRIPT, 1, "k", f"value{number}")
        wire.ask_all([("WATCH", "other"), ("MULTI",), script])  # With `WATCH`, it shares no commit.
    pending = {f"value{number}" for number in range(4)}
    cluster.delay(lambda request: any(value in repr(request) for value in list(pending)))
    for count, wire in enumerate(wires, 1):
        wire.send(command("EXEC"))
        wait_until(lambda count=count: count_running(cluster) == count, "the script is queued")

    for number, wire in enumerate(wires):
        value = f"value{number}"  # The time must not pass while its script still runs.
        wait_until(lambda value=value: value in repr(cluster.node.lost), "its commit is sent")
        cluster.advance(COMMAND_SECONDS / 3)
        pending.remove(value)
        assert wire.read().endswith(OK)


@needs_lua
def test_few_scripts_with_large_arguments_run_together(cluster, monkeypatch):
    """Each run of a group copies all its arguments, also if the commit is then refused."""
    sizes, run = [], GroupRun.run
    monkeypatch.setattr(GroupRun, "run", lambda *own: sizes.append(len(own[0]._group)) or run(*own))
    wires = [cluster.connect() for _ in range(30)]
    cluster.delay(is_write)
    for wire in wires:
        wire.send(command("EVAL", SET_SCRIPT, 1, "k", LARGE))
        cluster.await_delayed()
    wait_until(lambda: count_running(cluster) == len(wires), "the scripts are queued")

    cluster.recover()

    assert [wire.read() for wire in wires] == [OK] * len(wires)
    assert 1 < max(sizes) <= 10


def test_the_retries_of_a_waiting_write_keep_no_frames(cluster):
    """These frames have copies of the request, and the collector does not know their size."""
    full = refusal("over_quota", "no", has_job_reserve=True)
    wire = cluster.connect(JOBS)
    wire.ask("LPOP", "none")
    cluster.answer(mentions("k"), full)
    gc.collect()
    gc.disable()
    try:
        wire.send(command(*SET))
        wait_until(lambda: len(cluster.writes) > 6, "the write is retried")
        errors = [each for each in gc.get_objects() if isinstance(each, RequestError)]
    finally:
        gc.enable()

    assert sum(error.__traceback__ is not None for error in errors) <= 2


@pytest.mark.parametrize(
    "write",
    [SET, pytest.param(("EVAL", SET_SCRIPT, 1, "k", LARGE), marks=needs_lua)],
    ids=["write", "script"],
)
@pytest.mark.parametrize("error", ["over_quota", "no_space"])
def test_a_refused_write_of_a_producer_keeps_no_frames(cluster, write, error):
    wire = cluster.connect(JOBS)
    cluster.answer(mentions("k"), refusal(error, "no", has_job_reserve=True))
    gc.collect()
    gc.disable()
    try:
        assert all(wire.ask(*write).startswith(b"-") for _ in range(6))
        errors = [each for each in gc.get_objects() if isinstance(each, RequestError)]
    finally:
        gc.enable()

    assert sum(error.__traceback__ is not None for error in errors) <= 2


def test_a_queued_write_of_a_client_that_has_left_is_dropped(cluster):
    cluster.delay(mentions("first"))
    cluster.wire.send(command("SET", "first", LARGE))
    cluster.await_delayed()
    with cluster.connect() as wire:
        wire.send(command("SET", "second", LARGE))
        wait_until(lambda: count_running(cluster) == 2, "the write is queued")
    cluster.advance(1)

    cluster.recover()

    assert cluster.wire.read() == cluster.wire.ask("SET", "third", LARGE) == OK
    assert sorted(cluster.names) == ["first", "third"]


def test_a_pipeline_ends_when_its_queued_write_is_dropped(cluster):
    cluster.wire.ask("SET", "source", "value")
    cluster.delay(mentions("first"))
    cluster.wire.send(command("SET", "first", LARGE))
    cluster.await_delayed()
    wire = cluster.connect()
    wire.send(command("SET", "copy", LARGE))
    wait_until(lambda: count_running(cluster) == 2, "the write is queued")
    wire.send(command("DEL", "source"))
    cluster.advance(1)
    wire.socket.shutdown(SHUT_WR)
    cluster.settle()

    cluster.recover()

    assert all(reply.startswith(b"-UNAVAILABLE") for reply in read(wire, 2))
    assert sorted(cluster.names) == ["first", "source"]


def test_a_queued_pipeline_of_small_writes_runs_after_its_client_has_half_closed(cluster):
    """That is how `nc` loads a file."""
    cluster.delay(mentions("first"))
    cluster.wire.send(command("SET", "first", LARGE))
    cluster.await_delayed()
    wire, count = cluster.connect(), 400
    wire.send(encoded(("SET", number, bytes(100)) for number in range(count)))
    wait_until(lambda: count_running(cluster) == 2, "the writes are queued")
    cluster.advance(1)
    wire.socket.shutdown(SHUT_WR)
    cluster.settle()

    cluster.recover()

    assert read(wire, count) == [OK] * count


@pytest.mark.parametrize("waits_for", ["turn", "queue"])
def test_a_large_write_runs_if_its_client_has_closed_at_once(cluster, monkeypatch, waits_for):
    """Such a client has not timed out: it needs no reply, or has closed only its sending side."""

    async def send_and_close():  # Meanwhile, the gateway reads nothing.
        wire.send(command("SET", "k", bytes(size)))
        wire.socket.shutdown(SHUT_WR)

    wire, size = cluster.connect(), 2 * SMALL_INPUT_BYTES
    if waits_for == "turn":
        fill_backlog(cluster, monkeypatch)
        monkeypatch.setattr(connection_of(cluster, wire)._transport, "max_size", SMALL_INPUT_BYTES)
        cluster.gateway.run(send_and_close())
        wait_until(lambda: count_waiting(cluster), "the connection waits for a turn")
    else:
        cluster.delay(mentions("first"))
        cluster.wire.send(command("SET", "first", LARGE))
        cluster.await_delayed()
        cluster.gateway.run(send_and_close())
        wait_until(lambda: count_running(cluster) == 2, "the write is queued")
    cluster.advance(1)

    cluster.recover()

    assert wire.read() == OK


WRITES_OF_K = {
    "small": [("SET", "k", "old")],
    "large": [SET],
    "pipeline": [("SET", "k", bytes(100))] * 400,
}


@pytest.mark.parametrize("database", [0, JOBS])
@pytest.mark.parametrize("old", WRITES_OF_K)
@pytest.mark.parametrize("size", [1, SMALL_INPUT_BYTES])
@pytest.mark.parametrize("first_answered", ["small", "large"])
def test_no_write_passes_the_write_of_a_client_that_has_closed(
    cluster, monkeypatch, database, old, size, first_answered
):
    """That client may have timed out, and send the later write on its next connection."""
    monkeypatch.setattr(command_queue, "LEFT_MS", math.inf)
    delayed = {"small", "large"}
    wires = [cluster.connect(database) for _ in range(4)]
    cluster.delay(lambda request: is_write(request) and delayed & set(names_in(request)))
    writes = [[("SET", "large", LARGE)], [("SET", "small", 1)], WRITES_OF_K[old]]
    for count, (wire, commands) in enumerate(zip(wires, writes, strict=False), 1):
        wire.send(encoded(commands))
        wait_until(lambda count=count: count_running(cluster) == count, "the write is queued")
        cluster.settle()
    for wire in wires[:3]:
        wire.socket.shutdown(SHUT_WR)
    cluster.settle()
    wires[3].send(command("SET", "k", bytes(size)))
    wait_until(lambda: count_running(cluster) == 4, "the later write is queued")

    delayed.remove(first_answered)
    cluster.advance(5)  # The gateway sends both requests again.
    cluster.recover()

    assert read(wires[2], len(WRITES_OF_K[old]))[-1] == wires[3].read() == OK
    assert wires[3].ask("STRLEN", "k") == b":%d\r\n" % size


@pytest.mark.parametrize("database", [0, JOBS])
@pytest.mark.parametrize("sizes", [[SMALL_INPUT_BYTES], [1, SMALL_INPUT_BYTES]])
@pytest.mark.parametrize("timer_ms", [request_queue.COLLECT_MS, 10**9], ids=["timer", "no timer"])
def test_no_write_passes_the_request_of_a_client_that_has_closed(
    cluster, database, sizes, timer_ms, monkeypatch
):
    """After a failover, requests in flight can arrive in any order."""
    monkeypatch.setattr(request_queue, "COLLECT_MS", timer_ms)
    leaving, *later = (cluster.connect(database) for _ in range(1 + len(sizes)))
    cluster.delay(lambda request: "b'old'" in repr(request))
    leaving.send(command("SET", "k", "old"))
    cluster.await_delayed()
    leaving.socket.shutdown(SHUT_WR)
    cluster.settle()
    for count, (wire, size) in enumerate(zip(later, sizes, strict=True), 2):
        wire.send(command("SET", "k", bytes(size)))
        wait_until(lambda count=count: count_running(cluster) >= count or "k" in cluster.names)
    cluster.advance(1)
    assert "k" not in cluster.names

    cluster.recover()

    assert [wire.read() for wire in (leaving, *later)] == [OK] * (1 + len(sizes))
    assert later[0].ask("STRLEN", "k") == b":%d\r\n" % SMALL_INPUT_BYTES


@pytest.mark.parametrize("database", [0, JOBS])
@pytest.mark.parametrize("sizes", [[SMALL_INPUT_BYTES], [SMALL_INPUT_BYTES, 1]])
def test_no_write_passes_the_write_of_a_client_whose_close_is_unread(cluster, database, sizes):
    """A busy gateway reads all these commands before it reads the end of the first connection."""

    async def send_all():  # Meanwhile, the gateway reads nothing.
        leaving.send(command("SET", "k", "old"))
        leaving.socket.shutdown(SHUT_WR)
        for wire, size in zip(later, sizes, strict=True):
            wire.send(command("SET", "k", bytes(size)))

    first, leaving, *later = (cluster.connect(database) for _ in range(2 + len(sizes)))
    cluster.delay(mentions("first"))
    first.send(command("SET", "first", 1))
    cluster.await_delayed()
    cluster.gateway.run(send_all())
    wait_until(lambda: count_running(cluster) >= 2 + len(sizes) or "k" in cluster.names)
    cluster.settle()

    cluster.recover()

    assert [wire.read() for wire in (first, leaving, *later)] == [OK] * (2 + len(sizes))
    assert first.ask("STRLEN", "k") in [b":%d\r\n" % size for size in sizes]


def test_a_closed_connection_keeps_no_transaction_and_no_turn(cluster):
    server = server_of(cluster)
    others = set(server._connections)
    with cluster.connect() as wire:
        wire.ask_all([("MULTI",), SET])
        [connection] = set(server._connections) - others

    wait_until(lambda: not connection.input_bytes, "the transaction is freed")
    cluster.settle()
    assert connection not in {*server._memory.turns.admitted, *server._memory.turns._received}


@pytest.mark.slow
def test_many_callers_with_large_values_get_no_error(gateway):
    def write(number):
        with gateway.wire() as wire:
            return wire.ask("SET", number % 8, bytes(1_000_000))

    with ThreadPoolExecutor(300) as pool:
        assert set(pool.map(write, range(300))) == {OK}
