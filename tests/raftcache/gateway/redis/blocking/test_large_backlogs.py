"""A reader of streams gets fewer entries instead of an error, and idles without writes."""

import re

import pytest

from raftcache.gateway.redis.blocking import smaller_deliveries
from raftcache.gateway.redis.chunking import atomic, element_reads, soft_limits
from raftcache.gateway.redis.limits import MIB
from raftcache.store.collections.actions import ELEMENTS_MAX
from tests.support.redis_cluster import run, send
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow

NULL = b"*-1\r\n"
ENTRIES = 22
ALL_IDS = " ".join(map(str, range(1, ENTRIES + 1)))
TAKE = "XREADGROUP GROUP g c STREAMS s >"


def fill(cluster, count, size):
    run(cluster.wire, "XGROUP CREATE s g 0 MKSTREAM")
    cluster.wire.ask_all([["XADD", "s", n + 1, "f", b"x" * size] for n in range(count)])


def entries_in(reply):
    """Yield the stream and the number of each entry in a reply."""
    stream = "s"
    for name, number in re.findall(rb"\n(?:([st])|(\d+)-0\r\n\*2\r\n\$1\r\nf)\r", reply):
        if name:
            stream = name.decode()
        else:
            yield stream, int(number)


@pytest.mark.parametrize(
    ("poll", "streams", "is_pending"),
    [
        (TAKE, "s", False),
        ("XREADGROUP GROUP g c NOACK COUNT 100 BLOCK 1 STREAMS s t > >", "st", False),
        ("XREADGROUP GROUP g c STREAMS s t 0 0", "st", True),
        ("XAUTOCLAIM s g other 0 0", "s", True),
        (f"XCLAIM s g other 0 {ALL_IDS}", "s", True),
        ("MULTI; XACK s g 0; XREADGROUP GROUP g c STREAMS s t > >; EXEC", "st", False),
        ("XREAD STREAMS s {s}", "s", False),
        ("XREAD BLOCK 1 STREAMS s {s}", "s", False),
        ("XREAD BLOCK 1 STREAMS s t {s} {t}", "st", False),
    ],
)
def test_a_backlog_above_the_reply_limit_arrives_in_parts(
    cluster, monkeypatch, poll, streams, is_pending
):
    fill(cluster, ENTRIES, 1_000_000)
    run(cluster.wire, f"{TAKE if is_pending else 'PING'}; COPY s t")
    for module in (atomic, element_reads):
        monkeypatch.setattr(module, "ELEMENT_REPLY_BYTES_MAX", 20 * MIB)
    for name in ("STREAM_REPLY_BYTES", "TRANSACTION_REPLY_BYTES_MAX"):
        monkeypatch.setattr(soft_limits, name, 3 * MIB)
    monkeypatch.setattr(smaller_deliveries, "REDUCED_REPLY_BYTES", 3 * MIB)
    last = dict.fromkeys(streams, 0)

    while min(last.values()) < ENTRIES:
        reply = run(cluster.wire, poll.format(**last))[-1]
        entries = list(entries_in(reply))
        assert entries, reply
        assert not reply.endswith(b"t\r\n*0\r\n"), "its history is not empty"
        for stream, number in entries:
            assert number == last[stream] + 1
            last[stream] = number
            run(cluster.wire, f"XACK {stream} g {number}")


@pytest.mark.parametrize(
    ("room_mib", "size_mib", "remaining", "expected"),
    [(64, 15, 999, False), (64, 16, 3, False), (64, 16, 4, True), (1, 2, 0, True)],
)
def test_a_reply_that_cannot_be_complete_ends_early(room_mib, size_mib, remaining, expected):
    assert soft_limits.has_enough(room_mib * MIB, size_mib * MIB, 1, remaining) is expected


def test_a_consumer_that_has_timed_out_gets_fewer_entries(cluster):
    fill(cluster, ELEMENTS_MAX + 1, 1)
    impatient = cluster.connect()
    cluster.delay(lambda request: request.get("step") == "execute")
    send(impatient, TAKE)
    cluster.await_delayed()

    impatient.close()
    cluster.settle()
    cluster.recover()
    wait_until(lambda: any(write.get("step") == "abort" for write in cluster.writes))

    counts = [len(list(entries_in(run(cluster.wire, TAKE)[0]))) for _ in range(11)]
    assert counts == [1_000] * 10 + [1]


def test_an_idle_claim_among_many_pending_entries_writes_nothing(cluster):
    last = ELEMENTS_MAX + 20
    fill(cluster, last, 1)
    run(cluster.wire, TAKE)
    for count in (1_000, 1_001, 1_002, 10**9):
        poll = f"XAUTOCLAIM s g other 600000 0 COUNT {count}"
        cluster.forget_requests()

        [reply] = run(cluster.wire, poll)

        assert cluster.writes == []
        assert b"*2\r\n:0\r\n" + reply == run(cluster.wire, f"MULTI; DEL x; {poll}; EXEC")[-1]
    reply = run(cluster.wire, f"XCLAIM s g c 0 {last} IDLE 600000; {poll}")[-1]
    assert list(entries_in(reply)) == [("s", last)]


@pytest.mark.parametrize("poll", ["XREAD", "XREADGROUP GROUP g c"])
def test_an_idle_poll_of_many_streams_writes_nothing(cluster, poll):
    names = range(3_400)
    cluster.wire.ask_all([["XGROUP", "CREATE", name, "g", 0, "MKSTREAM"] for name in names])
    streams = ["STREAMS", *names, *["0" if poll == "XREAD" else ">"] * len(names)]
    cluster.forget_requests()

    for options in ([], ["BLOCK", 1]):
        assert cluster.wire.ask(*poll.split(), *options, *streams) == NULL

    assert cluster.writes == []
    run(cluster.wire, f"XADD {names[-1]} 1 f job")
    assert b"job" in cluster.wire.ask(*poll.split(), *streams)


def test_a_transaction_of_idle_polls_writes_nothing(cluster):
    fill(cluster, 1, 1)
    run(cluster.wire, f"{TAKE}; COPY s t")
    polls = f"{TAKE}; XREADGROUP GROUP g c STREAMS s t > >; XAUTOCLAIM s g c 600000 0; XLEN s; PING"
    expected = b"*5\r\n" + b"".join(run(cluster.wire, polls))
    cluster.forget_requests()

    assert run(cluster.wire, f"MULTI; {polls}; EXEC")[-1] == expected

    assert cluster.writes == []
    reply = run(cluster.wire, f"XADD t 2 f job; MULTI; {polls}; SELECT 1; EXEC")[-1]
    assert list(entries_in(reply)) == [("t", 2)]


def test_a_transaction_that_deletes_its_stream_never_gets_only_a_part(cluster, monkeypatch):
    fill(cluster, ENTRIES, 1_000_000)
    monkeypatch.setattr(element_reads, "ELEMENT_REPLY_BYTES_MAX", 20 * MIB)

    *_, reply, length = run(cluster.wire, f"MULTI; {TAKE}; DEL s; EXEC; XLEN s")

    assert (reply[:4], length) == (b"-ERR", b":%d\r\n" % ENTRIES)


def test_large_first_entries_do_not_shorten_a_reply_that_fits(cluster):
    fill(cluster, 30, 1_000_000)
    cluster.wire.ask_all([["XADD", "s", n + 1, "f", "x"] for n in range(30, 400)])

    for poll in ("XREAD STREAMS s 0", "XREAD STREAMS s t 0 0", TAKE):
        assert len(list(entries_in(run(cluster.wire, poll)[0]))) == 400
