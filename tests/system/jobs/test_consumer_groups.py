"""Consumer groups through lost gateways, outages and a full job database, with real processes."""

import time
from contextlib import ExitStack, closing, suppress

import pytest

from orchestrator.verification.chaos.jobs.gateways import GATEWAYS, Gateways
from orchestrator.verification.chaos.scenario import JOB_DATABASE
from raftcache.errors import OutcomeUnknown, OverQuota
from raftcache.settings import MIB
from tests.support.nodes import Nodes, write_settings
from tests.support.waiting import wait_until

from . import dying_gateway

pytestmark = pytest.mark.processes

FIRST, SECOND = GATEWAYS
CACHE = {"never_evict": [f"redis/{JOB_DATABASE}/"], "max_bytes": 2 * MIB, "max_job_percent": 50}
OUTAGE_MS = 2_000


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    with Nodes(tmp_path_factory.mktemp("nodes")) as started:
        for node in started:
            write_settings(node, cache=CACHE)
        started.start()
        yield started


def endpoints_of(nodes):
    return {node.name: node.client_endpoint for node in nodes}


@pytest.fixture(scope="module")
def gateways(nodes):
    with closing(Gateways(endpoints_of(nodes), nodes.folder / "gateways")) as pool:
        pool.start()
        yield pool


@pytest.fixture
def connect(nodes, gateways):
    """Restart any killed node, and return a function that opens a connection."""
    nodes.start()
    with ExitStack() as stack:
        yield lambda name: stack.enter_context(closing(gateways.connect(name, JOB_DATABASE)))


@pytest.fixture
def producer(connect):
    """A connection to the second gateway, which has created an empty stream with a group."""
    connection = connect(SECOND)
    connection.send(("FLUSHDB",), ("XGROUP", "CREATE", "jobs", "group", 0, "MKSTREAM"))
    return connection


def add(connection, value=b"job"):
    """Add an entry, and return it as it appears in replies."""
    return [connection.send(("XADD", "jobs", "*", "field", value)), [b"field", value]]


def read_command(consumer, *options, start=">"):
    return ("XREADGROUP", "GROUP", "group", consumer, *options, "STREAMS", "jobs", start)


def read(connection, consumer, *options, start=">"):
    reply = connection.send(read_command(consumer, *options, start=start))
    return reply[0][1] if reply else []


def pending(connection):
    """Return the ID, the consumer, the idle time and the delivery count of each pending entry."""
    return connection.send(("XPENDING", "jobs", "group", "-", "+", 100))


def claim(connection, consumer, idle_ms):
    return connection.send(("XAUTOCLAIM", "jobs", "group", consumer, idle_ms, 0))[1]


def test_an_entry_whose_reply_is_lost_with_its_gateway_stays_pending(
    nodes, connect, producer, tmp_path, monkeypatch
):
    monkeypatch.setattr(f"{Gateways.__module__}.PROGRAM", [dying_gateway.__file__])
    entry = add(producer, dying_gateway.FATAL)

    with closing(Gateways(endpoints_of(nodes), tmp_path, ["dying"])) as dying:
        dying.start()
        with pytest.raises(OutcomeUnknown):
            read(dying.connect("dying", JOB_DATABASE), "ada", "BLOCK", 0)

    worker = connect(FIRST)
    assert read(worker, "bob") == []
    assert read(worker, "ada", start=0) == [entry]
    assert claim(worker, "bob", 0) == [entry]
    assert worker.send(("XACK", "jobs", "group", entry[0])) == 1


def test_a_short_outage_does_not_count_as_idle_time(nodes, connect, producer):
    entry = add(producer)
    worker = connect(FIRST)
    began = time.monotonic()
    assert read(worker, "ada") == [entry]

    for name in ("n1", "n2"):  # A stop of all nodes would count.
        nodes[name].kill()
    killed = time.monotonic()
    wait_until(lambda: time.monotonic() > killed + OUTAGE_MS / 1_000, "the outage has lasted")
    nodes.start()

    [(entry_id, consumer, idle_ms, deliveries)] = pending(producer)
    assert (entry_id, consumer, deliveries) == (entry[0], b"ada", 1)
    assert idle_ms <= (time.monotonic() - began) * 1_000 - OUTAGE_MS
    # The idle time grows again, although nobody writes.
    assert wait_until(lambda: claim(worker, "bob", idle_ms + 200), "the entry is idle") == [entry]


@pytest.mark.parametrize("kills_leader", [False, True], ids=["same leader", "new leader"])
def test_a_blocked_reader_wakes_through_another_gateway(nodes, connect, producer, kills_leader):
    workers = {name: connect(FIRST) for name in (b"ada", b"bob")}
    for name, worker in workers.items():
        worker.write(read_command(name, "COUNT", 1, "BLOCK", 0))
    observer = connect(FIRST)
    wait_until(lambda: b"blocked_clients:2" in observer.send(("INFO", "clients")), "both wait")
    if kills_leader:
        nodes[nodes.leader()].kill()

    entries = [add(producer) for _ in workers]

    replies = {name: worker.read() for name, worker in workers.items()}
    assert sorted(replies.values()) == sorted([[b"jobs", [entry]]] for entry in entries)
    owners = {(consumer, deliveries) for _, consumer, _, deliveries in pending(producer)}
    assert owners == {(b"ada", 1), (b"bob", 1)}


def fill(producer):
    """Add smaller and smaller entries until even an empty value is refused. Return the entries."""
    entries = []
    for size in (30_000, 1_000, 0):
        with suppress(OverQuota):
            while True:
                entries.append(add(producer, bytes(size)))
    return entries


def test_new_consumers_drain_a_backlog_in_a_full_job_database(connect, producer):
    """Each command has a new connection, as it may have in a pool."""
    backlog = fill(producer)

    abandoned = read(connect(FIRST), "ada", "COUNT", 10)
    processed = claim(connect(FIRST), "bob", 0)
    assert processed == abandoned
    processed += read(connect(FIRST), "eve", "BLOCK", 0)
    assert processed == backlog
    with pytest.raises(OverQuota):
        add(producer)
    ids = [entry_id for entry_id, _ in processed]
    assert connect(FIRST).send(("XACK", "jobs", "group", *ids)) == len(backlog)
    assert connect(FIRST).send(("XTRIM", "jobs", "MAXLEN", 0)) == len(backlog)

    assert pending(producer) == []
    entry = add(producer, bytes(30_000))
    assert read(connect(FIRST), "ada") == [entry]


@pytest.mark.parametrize(
    ("consumer", "streams"),
    [("c" * 100, ("jobs", ">")), ("c" * 1_000, ("empty", "jobs", ">", ">"))],
    ids=["one stream", "two streams"],
)
@pytest.mark.parametrize("database", [JOB_DATABASE, 0])
def test_a_consumer_gets_fewer_entries_if_the_whole_backlog_does_not_fit(
    gateways, database, consumer, streams
):
    command = ("XREADGROUP", "GROUP", "group", consumer, "STREAMS", *streams)
    with ExitStack() as cleanup:
        worker, producer = (
            cleanup.enter_context(closing(gateways.connect(name, database))) for name in GATEWAYS
        )
        producer.send(("FLUSHALL",))
        cleanup.callback(producer.send, ("FLUSHALL",))
        for name in ("jobs", "empty"):
            producer.send(("XGROUP", "CREATE", name, "group", 0, "MKSTREAM"))
        producer.send(*[("XADD", "jobs", "1-*", "field", "")] * 12_000)
        fill(producer)

        delivered = []
        for _ in range(3):
            [(_, entries)] = worker.send(command)
            ids = [entry_id for entry_id, _ in entries]
            assert worker.send(("XACK", "jobs", "group", *ids)) == len(ids)
            delivered += ids

        assert delivered == [b"1-%d" % number for number in range(len(delivered))]
        assert pending(producer) == []
