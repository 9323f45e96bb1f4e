"""Blocking pops: their replies, order and wakeups, and the requeueing of undelivered elements."""

import asyncio
import re
import shlex
import socket
import threading
from contextlib import ExitStack
from types import SimpleNamespace

import psutil
import pytest

from raftcache import Client
from raftcache.errors import OutcomeUnknown
from raftcache.gateway import app
from raftcache.gateway.redis.blocking import key_watches, unacknowledged
from raftcache.gateway.redis.blocking.waiters import POPS_MAX
from raftcache.operations import HELD_PREFIX
from tests.support.nodes import Nodes, write_settings
from tests.support.redis_gateway import RedisGateway, Wire, command, intercept_requests
from tests.support.waiting import BOUND_S, wait_until

MIB = 1024 * 1024
NULL = b"*-1\r\n"
POPS = {
    "BLPOP a b 0": "RPUSH b 1 2 3",
    "BRPOP a b 0": "RPUSH b 1 2 3",
    "BLMPOP 0 2 a b RIGHT COUNT 2": "RPUSH b 1 2 3",
    "BZPOPMIN a b 0": "ZADD b 1.5 x 2 y",
    "BZPOPMAX a b 0": "ZADD b 1.5 x 2 y",
    "BZMPOP 0 2 a b MIN COUNT 2": "ZADD b 1.5 x 2 y 3 z",
}
"""Maps each blocking pop that needs an acknowledgement to a write that unblocks it."""
COMMANDS = {**POPS, "BLMOVE b c LEFT RIGHT 0": "RPUSH b 1 2", "BRPOPLPUSH b b 0": "RPUSH b 1 2"}
TIMEOUTS = ["0.001", "1e-9", "0x0.01", "-1", "-0.01", "x", "''", "' 1'", "nan", "inf", "1e17"]
INVALID = [
    *(f"BLPOP none {timeout}" for timeout in TIMEOUTS),
    *("BLPOP a", "BLMOVE a b UP LEFT x", "BLMOVE a b LEFT LEFT x", "BRPOPLPUSH a b -1"),
    *("BLMPOP x 0 a LEFT", "BLMPOP x 1 a LEFT", "BLMPOP 0 2 a LEFT", "BZMPOP 0 1 a LEFT"),
    *("BLMPOP 0 1 a LEFT COUNT 0", "BLPOP none text list 0", "BLPOP list text 0"),
    *("BZPOPMIN list 0", "BLMOVE list text LEFT LEFT 0", "BLMOVE none text LEFT LEFT 0.001"),
    *("BRPOPLPUSH text list 0", "BLPOP list list 0", "COMMAND GETKEYS BLPOP a b 0"),
    "COMMAND GETKEYS BLMPOP 0 2 a b LEFT",
]


def run(wire, text):
    """Send semicolon-separated commands as a pipeline, and return their replies."""
    return wire.ask_all([shlex.split(part) for part in text.split("; ")])


def blocked_clients(wire):
    return int(re.search(rb"blocked_clients:(\d+)", wire.ask("INFO", "clients"))[1])


@pytest.fixture
def wire(wire):
    """Return the connection once the shared gateway has no blocked clients from earlier tests."""
    wait_until(lambda: not blocked_clients(wire))
    return wire


def block(waiter, text, observer):
    """Send a command, and wait until the server counts its client as blocked."""
    before = blocked_clients(observer)
    waiter.send(command(*shlex.split(text)))
    wait_until(lambda: blocked_clients(observer) > before)


def contents(wire):
    """Return the elements of the key `b`."""
    is_list = wire.ask("TYPE", "b") == b"+list\r\n"
    return wire.ask(*("LRANGE b 0 -1" if is_list else "ZRANGE b 0 -1 WITHSCORES").split())


def holds(endpoints):
    with Client(endpoints, timeout=BOUND_S) as native:
        return native.count(HELD_PREFIX)


def compare(gateway, real_redis, scenario, connections=2):
    """Check that a scenario with empty databases has the same result as with Redis."""

    def result(port):
        with ExitStack() as stack:
            wires = [stack.enter_context(Wire(port)) for _ in range(connections)]
            wait_until(lambda: not blocked_clients(wires[0]))
            wires[0].ask("FLUSHALL")
            return scenario(*wires)

    assert result(gateway.redis_port) == result(real_redis)


class Pops:
    """Delays the cluster's reply to the next blocking pop until ``go`` is set."""

    def __init__(self, monkeypatch):
        self.applied = threading.Event()
        self.go = threading.Event()
        self.error = None
        intercept_requests(monkeypatch, self._handle)

    async def _handle(self, request):
        reply = await request.send()
        if "'hold'" in repr(request.fields) and not self.applied.is_set():
            self.applied.set()
            await asyncio.to_thread(self.go.wait, BOUND_S)
            if self.error:
                raise self.error
        return reply


@pytest.mark.slow
@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize("text", COMMANDS)
def test_replies_are_those_of_redis(gateway, real_redis, protocol, text):
    push = COMMANDS[text]
    script = f'EVAL "return redis.call(unpack(ARGV))" 0 {text}'

    def scenario(wire, waiter):
        waiter.ask("HELLO", protocol)
        replies = run(waiter, text.replace(" 0", " 0.01"))
        replies += run(waiter, f"MULTI; {text}; {push}; {text}; EXEC; FLUSHDB")
        replies += run(waiter, f"{script}; {push}; {script}; FLUSHDB; {push}; {text}; FLUSHDB")
        block(waiter, text, wire)
        replies += run(wire, push)
        return [*replies, waiter.read(), contents(wire), wire.ask("LRANGE", "c", 0, -1)]

    compare(gateway, real_redis, scenario)


@pytest.mark.slow
def test_errors_are_those_of_redis(gateway, real_redis):
    def scenario(wire):
        run(wire, "SET text 1; RPUSH list 1 2 3")
        return [(text, *run(wire, text)) for text in INVALID]

    compare(gateway, real_redis, scenario, 1)


def test_waiters_are_served_in_the_order_of_their_arrival(gateway, real_redis):
    texts = ["BLPOP a b 0", "BZPOPMIN b 0", "BLMPOP 0 1 b LEFT COUNT 2", "BRPOP b 0", "BLPOP b 0"]

    def scenario(wire, *waiters):
        for waiter, text in zip(waiters, texts, strict=True):
            block(waiter, text, wire)
        # After this pop, the gateway has also found the keys of the waiters empty.
        wire.ask("BLPOP", "none", 0.001)
        run(wire, "RPUSH b 1 2 3 4 5")
        replies = [waiters[position].read() for position in (0, 2, 3, 4)]
        run(wire, "ZADD b 1 x")
        return [*replies, waiters[1].read()]

    compare(gateway, real_redis, scenario, 1 + len(texts))


@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize("ids", ["$ $", "1-1 5-0", "$ 1"])
def test_a_read_waits_for_later_entries_of_its_streams(gateway, real_redis, protocol, ids):
    text = f"XREAD COUNT 2 BLOCK 0 STREAMS a b {ids}"

    def scenario(wire, *readers):
        replies = run(wire, f"XADD a 1-1 f v; {text.replace('BLOCK 0', 'BLOCK 1')}")
        replies += run(wire, f'MULTI; {text}; EXEC; EVAL "redis.call(unpack(ARGV))" 0 {text}')
        for reader in readers:
            reader.ask("HELLO", protocol)
            block(reader, text, wire)
        wire.ask("XREAD", "BLOCK", 1, "STREAMS", "a", "$")
        run(wire, "MULTI; XADD a 2-1 f v; DEL a; LPUSH a 1; EXEC")
        run(wire, "MULTI; XADD b 6-1 f v; XADD b 6-2 f w; XADD b 6-3 f x; EXEC")
        return replies + [reader.read() for reader in readers]

    compare(gateway, real_redis, scenario, 3)


@pytest.mark.parametrize("text", ["LPOP b", "LLEN b", "DEL a b", "RENAME b c", "LMPOP 1 b LEFT"])
def test_a_waiter_is_served_before_the_next_command(gateway, real_redis, text):
    def scenario(wire, waiter):
        block(waiter, "BLPOP b 0", wire)
        replies = run(wire, f"RPUSH b 1; {text}; RPUSH b 2")
        return replies[:2], waiter.read()

    compare(gateway, real_redis, scenario)


def test_commands_on_a_key_with_a_waiter_for_another_type_answer_as_usual(gateway, real_redis):
    text = (
        "RPUSH a 1 2 3 4 5; LRANGE a 0 -1; LPOP a 2; LREM a 0 3; LINSERT a BEFORE 4 x; LPOS a 4"
        "; LSET a 9 y; LTRIM a 0 1; LMOVE a c LEFT LEFT; LMPOP x a LEFT; LPOP a x; TYPE a; COPY a d"
        "; ZADD b 1 x 2 y 3 z 4 w; ZRANGE b 0 -1 WITHSCORES; ZINCRBY b 1 x; ZREM b y; ZPOPMIN b"
        "; ZREMRANGEBYRANK b 0 0; ZSCAN b 0; ZRANDMEMBER b; LLEN b; EXISTS a b; UNLINK a b"
    )

    def scenario(wire, first, second):
        block(first, "BZPOPMIN a 0", wire)
        block(second, "BLPOP b 0", wire)
        return run(wire, text)

    compare(gateway, real_redis, scenario, 3)


def test_linked_moves_are_served_before_the_next_command(gateway, real_redis):
    def scenario(wire, watcher, first, second):
        block(second, "BLMOVE b c LEFT LEFT 0", wire)
        block(first, "BRPOPLPUSH a b 0", wire)
        replies = run(wire, "RPUSH a 1; LRANGE c 0 -1")
        first.read()
        block(first, "BRPOPLPUSH a b 0", wire)
        run(watcher, "WATCH b; MULTI; GET x")
        run(wire, "RPUSH a 2")
        return replies, watcher.ask("EXEC")

    compare(gateway, real_redis, scenario, 4)


def test_a_move_wakes_the_next_waiter(gateway, real_redis):
    def scenario(wire, first, second):
        block(second, "BLMOVE b c LEFT LEFT 0", wire)
        block(first, "BRPOPLPUSH a b 0", wire)
        run(wire, "RPUSH a 1")
        return first.read(), second.read(), run(wire, "KEYS *")

    compare(gateway, real_redis, scenario, 3)


@pytest.mark.parametrize(
    "write",
    [
        "LPUSH b 1",
        "SET b text; DEL b; FLUSHDB; RPUSH b 1",
        "MULTI; RPUSH b 0; DEL b; EXEC; MULTI; RPUSH b 1; EXEC",
        """EVAL "redis.call('rpush', 'b', 1)" 0""",
        "RPUSH x 1; RENAME x b",
        "RPUSH x 1; COPY x b",
        "RPUSH x 1; LMOVE x b LEFT LEFT",
        "SELECT 1; RPUSH b 1; MOVE b 0",
    ],
)
def test_any_write_at_any_gateway_wakes_a_waiter(gateway, endpoints, wire, write):
    with RedisGateway(endpoints) as other, other.wire() as writer, gateway.wire() as waiter:
        block(waiter, "BLPOP a b 0", wire)
        wire.ask("BLPOP", "none", 0.001)
        run(writer, write)
        assert waiter.read() == command("b", 1)


def test_waiting_writes_nothing(endpoints, monkeypatch):
    gateway = RedisGateway(endpoints)
    requests = []

    async def record(request):
        # The shared gateway may still be acknowledging the pops of an earlier test.
        if gateway.is_current_thread():
            requests.append(request)
        return await request.send()

    intercept_requests(monkeypatch, record)
    with gateway, gateway.wire() as wire:
        texts = [re.sub(r"\b([abc])\b", r"no-\1", text).replace(" 0", " 0.01") for text in COMMANDS]
        assert set(run(wire, "; ".join(texts))) == {NULL}
    assert requests
    assert not [request.fields for request in requests if request.writes]


@pytest.mark.slow
def test_many_keys_share_few_watches(gateway, wire):
    names = [f"{family}{number}" for family in ("job:", "j", "") for number in range(40)]
    with ExitStack() as stack:
        waiters = [stack.enter_context(gateway.wire()) for _ in names]
        for waiter, name in zip(waiters, names, strict=True):
            waiter.send(command("BLPOP", name, 0))
        wait_until(lambda: blocked_clients(wire) == len(names))
        wire.ask("BLPOP", "none", 0.001)
        watches = gateway._gateway._redis._state.waiters._queues._watches
        assert len(watches._tasks) <= key_watches.WATCHES_MAX + 1
        for waiter, name in zip(waiters, names, strict=True):
            wire.ask("RPUSH", name, 1)
            assert waiter.read() == command(name, 1)


@pytest.mark.slow
def test_many_waiters_pop_in_order_and_a_few_at_a_time(endpoints, monkeypatch):
    in_flight = [0]

    async def count(request):
        pops = repr(request.fields).count("'hold'")
        in_flight.append(in_flight[-1] + pops)
        reply = await request.send()
        in_flight.append(in_flight[-1] - pops)
        return reply

    intercept_requests(monkeypatch, count)
    numbers = range(2 * POPS_MAX + 1)
    with RedisGateway(endpoints) as gateway, ExitStack() as stack:
        wire, *waiters = (stack.enter_context(gateway.wire()) for _ in range(len(numbers) + 1))
        for waiter in waiters:
            block(waiter, "BLPOP many 0", wire)
        wire.ask("RPUSH", "many", *numbers)
        assert [waiter.read() for waiter in waiters] == [command("many", n) for n in numbers]
    assert max(in_flight) <= POPS_MAX


def test_a_pipeline_keeps_its_order_around_waits(gateway, real_redis):
    def scenario(wire, waiter):
        text = "RPUSH a 1; BLPOP a 0; BLPOP a 0.01; INCR n; BLPOP b 0; INCR n; LPUSH a 2; BRPOP a 0"
        waiter.send(b"".join(command(*part.split()) for part in text.split("; ")))
        replies = [waiter.read() for _ in range(4)]
        replies += run(wire, "GET n; RPUSH b x")
        return replies + [waiter.read() for _ in range(4)]

    compare(gateway, real_redis, scenario)


def is_connected_to(address):
    """Return whether the kernel still regards a client of the gateway's thread as connected."""
    return any(
        connection.raddr == address and connection.status == psutil.CONN_ESTABLISHED
        for connection in psutil.Process().net_connections("tcp4")
    )


@pytest.mark.parametrize(
    "behind", [b"", command("SET", "x", bytes(MIB)) * 2], ids=["alone", "full"]
)
def test_nothing_is_popped_for_a_client_that_has_left(gateway, wire, behind):
    with gateway.wire() as waiter:
        block(waiter, "BLMOVE b c LEFT LEFT 0", wire)
        waiter.send(behind[: MIB + 50_000])
        address = waiter.socket.getsockname()
    # TCP delivers the close only after all the data that was sent before it.
    wait_until(lambda: not is_connected_to(address))
    wait_until(lambda: behind or not blocked_clients(wire))
    wire.ask("RPUSH", "b", 1)
    wait_until(lambda: not blocked_clients(wire))
    assert wire.ask("KEYS", "*") == command("b")


@pytest.mark.slow
@pytest.mark.parametrize("text", POPS)
def test_elements_return_to_their_place_if_the_client_leaves(endpoints, wire, monkeypatch, text):
    run(wire, POPS[text])
    before = contents(wire)
    pops = Pops(monkeypatch)
    with RedisGateway(endpoints, unconfirmed_pops="drop") as gateway:
        with gateway.wire() as waiter:
            waiter.send(command(*text.split()))
            assert pops.applied.wait(BOUND_S)
            assert contents(wire) != before
        pops.go.set()
        wait_until(lambda: contents(wire) == before)
    assert not holds(endpoints)


@pytest.mark.slow
@pytest.mark.parametrize("reads", [False, True])
def test_elements_are_held_until_the_socket_has_taken_their_reply(gateway, endpoints, wire, reads):
    for number in range(12):
        wire.ask("RPUSH", "b", bytes([number]) * MIB)
    before = contents(wire)
    with gateway.wire() as waiter:
        waiter.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 65_536)
        waiter.send(command("BLMPOP", 0, 1, "b", "LEFT", "COUNT", 12))
        assert waiter.socket.recv(1, socket.MSG_PEEK)
        assert holds(endpoints) == 1
        if reads:
            assert waiter.read().endswith(before)
    wait_until(lambda: not holds(endpoints))
    assert contents(wire) == (b"*0\r\n" if reads else before)


def test_new_members_leave_an_element_held_and_waiters_waiting(endpoints, wire, monkeypatch):
    waits = threading.Event()
    await_resolved = unacknowledged.UnacknowledgedPops.await_resolved

    async def record(self):
        waits.set()
        await await_resolved(self)

    async def at_once(_seconds):
        pass

    monkeypatch.setattr(unacknowledged.UnacknowledgedPops, "await_resolved", record)
    monkeypatch.setattr(app, "asyncio", SimpleNamespace(**vars(asyncio) | {"sleep": at_once}))
    pops = Pops(monkeypatch)
    wire.ask("RPUSH", "b", 1)
    with RedisGateway(endpoints) as gateway, gateway.wire() as waiter:
        waiter.send(command("BLPOP", "b", 0) * 2)
        assert pops.applied.wait(BOUND_S)
        gateway.use_nodes(endpoints)
        assert waits.wait(BOUND_S)
        assert holds(endpoints) == 1
        pops.go.set()
        assert waiter.read() == command("b", 1)
        wait_until(lambda: not gateway._gateway._retiring)
        wire.ask("RPUSH", "b", 2)
        assert waiter.read() == command("b", 2)
    assert (wire.ask("DBSIZE"), holds(endpoints)) == (b":0\r\n", 0)


def test_a_timeout_does_not_discard_a_pop_that_was_sent(endpoints, wire, monkeypatch):
    pops = Pops(monkeypatch)
    wire.ask("RPUSH", "b", 1)
    with RedisGateway(endpoints) as gateway, gateway.wire() as waiter:
        waiter.send(command("BLPOP", "b", 0.001))
        assert pops.applied.wait(BOUND_S)
        assert wire.ask("BLPOP", "none", 0.01) == NULL
        pops.go.set()
        assert waiter.read() == command("b", 1)


def test_a_pop_with_an_unknown_outcome_is_undone(endpoints, wire, monkeypatch):
    pops = Pops(monkeypatch)
    pops.error = OutcomeUnknown("the reply was lost")
    pops.go.set()
    wire.ask("RPUSH", "b", 1, 2)
    with RedisGateway(endpoints) as gateway, gateway.wire() as waiter:
        assert waiter.ask("BLPOP", "b", 0).startswith(b"-UNCERTAIN")
        wait_until(lambda: contents(wire) == command(1, 2))


@pytest.mark.slow
def test_a_stop_finishes_its_pops_and_then_closes_waiters(endpoints, wire, monkeypatch):
    pops = Pops(monkeypatch)
    wire.ask("RPUSH", "b", 1, 2)
    with ExitStack() as stack:
        with RedisGateway(endpoints) as gateway, gateway.wire() as observer:
            served, idle = (stack.enter_context(gateway.wire()) for _ in range(2))
            block(idle, "BLPOP a 0", observer)
            served.send(command("BLPOP", "b", 0) * 2)
            assert pops.applied.wait(BOUND_S)
            threading.Thread(target=lambda: idle.is_closed() and pops.go.set()).start()
        assert served.read() == command("b", 1)
        assert served.is_closed()
    assert (contents(wire), holds(endpoints)) == (command(2), 0)


@pytest.mark.slow
def test_a_flush_drops_held_elements(endpoints, wire, monkeypatch):
    pops = Pops(monkeypatch)
    wire.ask("RPUSH", "b", 1)
    with RedisGateway(endpoints) as gateway, gateway.wire() as waiter:
        waiter.send(command("BLPOP", "b", 0))
        assert pops.applied.wait(BOUND_S)
        wire.ask("FLUSHDB")
        waiter.close()
        pops.go.set()
    assert (wire.ask("DBSIZE"), holds(endpoints)) == (b":0\r\n", 0)


@pytest.mark.parametrize(("mode", "left"), [("return", (1, 2)), ("drop", (2,))])
def test_the_end_of_a_gateways_session_follows_the_setting(
    endpoints, wire, monkeypatch, mode, left
):
    # Simulate a dead gateway, which neither acknowledges nor requeues the pop.
    monkeypatch.setattr(
        unacknowledged.UnacknowledgedPops,
        "resolve",
        lambda self, number, _: self._open.pop(number),
    )
    wire.ask("RPUSH", "b", 1, 2)
    with RedisGateway(endpoints, unconfirmed_pops=mode) as gateway, gateway.wire() as waiter:
        assert waiter.ask("BLPOP", "b", 0) == command("b", 1)
    wait_until(lambda: not holds(endpoints))
    assert contents(wire) == command(*left)


@pytest.mark.slow
@pytest.mark.processes
def test_a_full_cache_serves_pops(tmp_path):
    with Nodes(tmp_path, 1, durability="memory") as nodes:
        write_settings(nodes["n1"], cache={"max_bytes": MIB, "never_evict": ["redis/15/"]})
        nodes.start()
        with RedisGateway(nodes.endpoints) as gateway, gateway.wire() as wire:
            wire.ask("SELECT", 15)
            wait_until(lambda: b"noeviction" in wire.ask("INFO", "memory"))
            wait_until(lambda: wire.ask("RPUSH", "b", bytes(300_000), 1).startswith(b":"))
            for size in (50_000, 1_000, 1):
                number = 0
                while wire.ask("SET", f"{size}-{number}", bytes(size)) == b"+OK\r\n":
                    number += 1
            assert wire.ask("BLPOP", "b", 0) == command("b", bytes(300_000))


@pytest.mark.slow
@pytest.mark.processes
def test_an_element_returns_to_a_cache_that_has_become_full(tmp_path, monkeypatch):
    pops = Pops(monkeypatch)
    with Nodes(tmp_path, 1, durability="memory") as nodes:
        write_settings(nodes["n1"], cache={"max_bytes": MIB})
        nodes.start()
        with RedisGateway(nodes.endpoints) as gateway, gateway.wire() as wire:
            wait_until(lambda: wire.ask("RPUSH", "b", bytes(300_000)).startswith(b":"))
            # Fill the cache through a second gateway. At the first gateway, the writes would queue
            # behind the delayed pop.
            with (
                RedisGateway(nodes.endpoints) as other,
                other.wire() as filler,
                gateway.wire() as waiter,
            ):
                waiter.send(command("BLPOP", "b", 0))
                assert pops.applied.wait(BOUND_S)
                for size in (50_000, 1_000, 1):
                    number = 0
                    while filler.ask("SET", f"{size}-{number}", bytes(size)) == b"+OK\r\n":
                        number += 1
            pops.go.set()
            wait_until(lambda: not holds(nodes.endpoints))
            assert contents(wire) == command(bytes(300_000))


@pytest.mark.slow
@pytest.mark.processes
@pytest.mark.parametrize("fault", ["kill", "pause"])
def test_a_failover_neither_loses_nor_repeats_an_element(tmp_path, fault):
    with Nodes(tmp_path) as nodes, ExitStack() as stack:
        nodes.start()
        gateways = [stack.enter_context(RedisGateway(nodes.endpoints)) for _ in range(2)]
        wires = [stack.enter_context(gateway.wire()) for gateway in gateways * 3]
        pusher, *waiters = wires
        wait_until(lambda: run(pusher, "RPUSH a 1; DEL a") == [b":1\r\n"] * 2)
        leader = nodes[nodes.leader()]
        for waiter in waiters:
            waiter.send(command("BLPOP", "a", 0) * 20)

        for number in range(20 * len(waiters)):
            assert pusher.ask("RPUSH", "a", number).startswith(b":")
            if number == 50:
                getattr(leader, fault)()

        received = [waiter.read() for waiter in waiters for _ in range(20)]
        assert set(received) == {command("a", number) for number in range(len(received))}
        assert pusher.ask("EXISTS", "a") == b":0\r\n"


@pytest.mark.slow
@pytest.mark.processes
def test_waiters_and_subscribers_of_a_database_for_jobs_outlast_an_outage(tmp_path):
    with Nodes(tmp_path, 1) as nodes, ExitStack() as stack:
        write_settings(nodes["n1"], cache={"never_evict": ["redis/15/"]})
        nodes.start()
        gateway = stack.enter_context(RedisGateway(nodes.endpoints, timeout_ms=4_000))
        wires = [stack.enter_context(gateway.wire()) for _ in range(8)]
        pusher, early, late, gone, subscriber, *others = wires
        for wire in wires[: -len(others)]:
            wire.ask("SELECT", 15)
        wait_until(lambda: b"noeviction" in pusher.ask("INFO", "memory"))
        block(early, "BLPOP a 0", pusher)

        nodes.kill()
        late.send(command("BLPOP", "b", 0))
        gone.send(command("BLMOVE", "b", "c", "LEFT", "LEFT", 0))
        subscriber.send(command("SUBSCRIBE", "news"))
        texts = ("BLPOP a 0", "SUBSCRIBE news", "XREAD BLOCK 0 STREAMS a $")
        for other, text in zip(others, texts, strict=True):
            other.send(command(*text.split()))
        assert all(other.read().startswith(b"-UNAVAILABLE") for other in others)
        gone.close()
        nodes.start()

        assert b"subscribe" in subscriber.read()
        run(pusher, "RPUSH a 1; RPUSH b 2 3; PUBLISH news 4")
        assert (early.read(), late.read()) == (command("a", 1), command("b", 2))
        assert subscriber.read() == command("message", "news", 4)
        assert contents(pusher) == command(3)
