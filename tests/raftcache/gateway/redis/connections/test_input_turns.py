"""Large commands wait outside the gateway while it has a backlog, and all are served in turn."""

import gc
from concurrent.futures import ThreadPoolExecutor
from socket import SHUT_WR

import pytest

from raftcache.errors import RequestError
from raftcache.gateway.redis.connections import connection, input_turns
from raftcache.gateway.redis.limits import (
    ARGUMENT_OVERHEAD_BYTES,
    BACKLOG_BYTES_MAX,
    BACKLOG_COMMANDS_MIN,
    SMALL_INPUT_BYTES,
    TURN_BYTES,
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


@pytest.mark.parametrize("commands", INPUTS)
def test_large_input_waits_for_the_backlog(cluster, monkeypatch, commands):
    first = fill_backlog(cluster, monkeypatch)
    wire = send_and_wait(cluster, cluster.connect(), encoded(commands))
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


@pytest.mark.parametrize("extra_bytes", [0, 1])
def test_only_a_command_above_256_kib_waits_for_a_turn(cluster, monkeypatch, extra_bytes):
    first = fill_backlog(cluster, monkeypatch, TURN_BYTES)
    size = 256 * 1024 - len("SETk") - 3 * ARGUMENT_OVERHEAD_BYTES + extra_bytes
    wire = cluster.connect()
    with ThreadPoolExecutor(1) as pool:  # The buffers of the kernel may not take it all.
        pool.submit(wire.send, command("SET", "k", bytes(size)))
        wait_until(lambda: count_waiting(cluster) or count_running(cluster) > len(first))
        assert count_waiting(cluster) == extra_bytes

        cluster.recover()

    assert wire.read() == OK


@pytest.mark.parametrize(("database", "key"), [(JOBS, "jobs"), (0, "huey.redis.shop")])
def test_jobs_and_reads_pass_a_backlog_also_after_a_half_close(cluster, monkeypatch, database, key):
    fill_backlog(cluster, monkeypatch)
    send_and_wait(cluster, cluster.connect(), command(*SET))
    wire = cluster.connect(database)

    wire.send(command("RPUSH", key, bytes(2 * TURN_BYTES)))
    wire.socket.shutdown(SHUT_WR)

    assert wire.read() == b":1\r\n"
    assert cluster.connect(database).ask("LLEN", key) == b":1\r\n"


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
    cluster, monkeypatch, later
):
    cluster.wire.ask("SET", "source", "job")
    fill_backlog(cluster, monkeypatch)
    pipeline = b"".join(command(*each) for each in [("RPUSH", "copy", LARGE), *later])
    wire = send_and_wait(cluster, cluster.connect(), pipeline)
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
    send_and_wait(cluster, cluster.connect(), command(*SET))

    monkeypatch.setattr(input_turns, "STANDSTILL_SECONDS", 0.01)

    wait_until(lambda: count_running(cluster) > len(stuck), "the write is read")
    assert not any(map(has_reply, stuck))


def test_half_received_commands_hold_up_no_others(cluster, monkeypatch):
    monkeypatch.setattr(connection, "TURN_BYTES", SMALL_INPUT_BYTES)
    monkeypatch.setattr(input_turns, "BACKLOG_BYTES_MAX", BACKLOG_COMMANDS_MIN * 1_000)
    slow = [cluster.connect() for _ in range(3 * BACKLOG_COMMANDS_MIN)]
    for wire in slow:
        wire.send(command(*SET)[:-10])

    assert cluster.wire.ask(*SET) == OK

    for wire in slow:
        wire.send(command(*SET)[-10:])
    assert [wire.read() for wire in slow] == [OK] * len(slow)


@pytest.mark.parametrize("database", [0, JOBS])
def test_no_deadline_passes_while_the_cluster_answers_a_backlog(cluster, monkeypatch, database):
    monkeypatch.setattr(server_of(cluster)._state.backend.batch_size, "_bytes_max", len(LARGE))
    wires = [cluster.connect(database) for _ in range(6)]
    pending = {f"page{number}" for number in range(len(wires))}
    cluster.delay(lambda request: is_write(request) and not pending.isdisjoint(names_in(request)))
    for number, wire in enumerate(wires):
        wire.send(command("SET", f"page{number}", LARGE))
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
    queued = server_of(cluster)._state.scripts.pending_outcomes
    for count, wire in enumerate(wires, 1):
        wire.send(command("EXEC"))  # Another script can pass it while it is being compiled.
        wait_until(lambda count=count: len(queued) == count, "the script is queued")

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


def test_a_write_that_has_waited_for_a_turn_is_dropped_from_the_queue(cluster, monkeypatch):
    """Nothing behind it runs either."""
    cluster.wire.ask("SET", "source", "value")
    first = fill_backlog(cluster, monkeypatch)
    wire = send_and_wait(cluster, cluster.connect(), command("SET", "copy", LARGE))
    monkeypatch.setattr(input_turns, "STANDSTILL_SECONDS", 0.01)
    wait_until(lambda: count_running(cluster) > len(first), "the write is queued")
    wire.send(command("DEL", "source"))
    wire.socket.shutdown(SHUT_WR)
    wait_until(lambda: connection_of(cluster, wire).is_ending)

    cluster.recover()

    assert all(reply.startswith(b"-UNAVAILABLE") for reply in read(wire, 2))
    assert sorted(cluster.names) == ["page", "source"]


def test_a_lone_exec_is_refused_if_its_client_has_left_while_it_waited(cluster, monkeypatch):
    fill_backlog(cluster, monkeypatch)
    wire = cluster.connect()
    wire.ask("MULTI")
    while not count_waiting(cluster):
        assert wire.ask("SET", "k", bytes(1_000)) == b"+QUEUED\r\n"
        cluster.settle()
    wire.send(command("EXEC"))
    wire.socket.shutdown(SHUT_WR)

    cluster.recover()

    assert wire.read().startswith(b"-ERR the command was not executed")
    assert "k" not in cluster.names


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


@pytest.mark.parametrize("database", [0, JOBS])
@pytest.mark.parametrize("size", [1, 30_000, 2 * TURN_BYTES])
def test_a_write_that_needed_no_wait_for_a_turn_runs_after_a_half_close(cluster, database, size):
    first, wire = cluster.connect(database), cluster.connect(database)
    cluster.delay(mentions("first"))
    first.send(command("SET", "first", 1))
    cluster.await_delayed()
    wire.send(command("SET", "k", bytes(size)))
    wait_until(lambda: count_running(cluster) == 2, "the write is queued")
    cluster.advance(1)
    wire.socket.shutdown(SHUT_WR)
    wait_until(lambda: connection_of(cluster, wire).is_ending)

    cluster.recover()

    assert wire.read() == OK


def test_a_closed_connection_keeps_no_transaction_and_no_turn(cluster):
    server = server_of(cluster)
    others = set(server._connections)
    with cluster.connect() as wire:
        wire.ask_all([("MULTI",), SET])
        [own] = set(server._connections) - others

    wait_until(lambda: not own.input_bytes, "the transaction is freed")
    cluster.settle()
    assert own not in {*server._memory.turns.admitted, *server._memory.turns._received}


@pytest.mark.slow
def test_many_callers_with_large_values_get_no_error(gateway):
    def write(number):
        with gateway.wire() as wire:
            return wire.ask("SET", number % 8, bytes(1_000_000))

    with ThreadPoolExecutor(300) as pool:
        assert set(pool.map(write, range(300))) == {OK}


def test_an_earlier_wait_for_a_turn_does_not_drop_small_writes(cluster, monkeypatch):
    fill_backlog(cluster, monkeypatch)
    wire = send_and_wait(cluster, cluster.connect(), command(*SET))
    cluster.recover()
    assert wire.read() == OK
    wait_until(lambda: not count_running(cluster), "the backlog has ended")
    cluster.delay(mentions("first"))
    cluster.wire.send(command("SET", "first", 1))
    wait_until(lambda: count_running(cluster) == 1, "the write runs")
    wire.send(encoded(("SET", number, bytes(1_000)) for number in range(20)))
    wire.socket.shutdown(SHUT_WR)
    wait_until(lambda: connection_of(cluster, wire).is_ending)

    cluster.recover()

    assert read(wire, 20) == [OK] * 20


@needs_lua
def test_a_script_that_shows_a_library_waits_for_no_turn(cluster, monkeypatch):
    fill_backlog(cluster, monkeypatch)

    assert cluster.wire.ask("EVAL", "return 1", 1, "huey.redis.shop", LARGE) == b":1\r\n"
