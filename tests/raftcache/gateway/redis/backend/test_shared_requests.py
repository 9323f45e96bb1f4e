"""Commands of several connections share requests, but not their errors and deadlines."""

import pytest

from raftcache.client.requests.sessions import WINDOW
from raftcache.gateway.redis.backend.command_queue import READS_IN_FLIGHT
from raftcache.gateway.redis.chunking import atomic
from raftcache.limits import BATCH_OPS_MAX, GROUP_OPS_MAX
from tests.support.fake_node import refusal
from tests.support.redis_cluster import (
    COMMAND_SECONDS,
    OK,
    Cluster,
    is_write,
    mentions,
    names_in,
    operations_in,
    read,
    run,
    send,
)
from tests.support.waiting import wait_until


def block_the_queue(cluster, name):
    """Delay enough requests that further commands with this name queue up in the gateway."""
    cluster.delay(mentions("blocker"))
    for database in range(READS_IN_FLIGHT if name == "GET" else 1):
        send(cluster.connect(database), f"{name} blocker")
        key = f"redis/{database}/blocker"
        wait_until(lambda key=key: key in repr(cluster.node.lost), "the blocker is in flight")


def send_together(cluster, name):
    """Send a command for each of the keys a, b and c in one request; return the connections."""
    wires = [cluster.connect() for _ in "abc"]
    block_the_queue(cluster, name)
    for wire, key in zip(wires, "abc", strict=True):
        send(wire, f"{name} {key}")
        cluster.settle()
    cluster.node.deliver_late()
    return wires


def keys_of(requests):
    """Return one string, such as "ab", for each request that uses only the keys a, b and c."""
    joined = ["".join(names_in(request)) for request in requests]
    return [keys for keys in joined if keys and keys in "abc"]


@pytest.mark.parametrize("code", ["over_quota", "no_space", "too_large", "bad_request"])
def test_a_refused_write_does_not_fail_the_other_writes_of_its_request(cluster, code):
    cluster.refuse(mentions("b"), code)

    first, refused, last = (wire.read() for wire in send_together(cluster, "INCR"))

    assert first == last == b":1\r\n"
    assert refused.startswith(b"-OOM" if code == "over_quota" else b"-ERR")
    assert keys_of(cluster.writes) == ["abc", "a", "bc", "b", "c"]


@pytest.mark.parametrize(
    ("code", "applied", "error"),
    [
        ("internal", "unknown", b"-UNCERTAIN"),
        ("timeout", "unknown", b"-UNCERTAIN"),
        ("no_leader", "no", b"-UNAVAILABLE"),
    ],
)
def test_writes_are_not_sent_again_after_other_errors(cluster, code, applied, error):
    cluster.refuse_until_deadline(mentions("b"), code, applied)
    wires = send_together(cluster, "INCR")
    cluster.await_answered(mentions("b"))

    cluster.pass_deadlines()

    assert [wire.read().split()[0] for wire in wires] == [error] * 3
    assert keys_of(cluster.writes) == ["abc"]


def keep_only_the_first_result(request, reply):
    """Change a reply as if all results after the first exceeded its size limit."""
    rest = range(1, len(operations_in(request)))
    if "strings" in reply:
        errors = [refusal("too_large", position=position) for position in rest]
        return reply | {"strings": reply["strings"][:1] + [None] * len(rest), "errors": errors}
    if "results" in reply:
        return reply | {"results": reply["results"][:1] + [refusal("too_large")] * len(rest)}
    return reply


@pytest.mark.parametrize("is_pipeline", [False, True])
def test_reads_are_retried_if_the_reply_had_no_room(cluster, is_pipeline):
    cluster.wire.ask("MSET", "a", 1, "b", 2, "c", 3)
    cluster.forget_requests()
    cluster.node.edit = keep_only_the_first_result

    if is_pipeline:
        replies = run(cluster.wire, "GET a; GET b; GET c")
    else:
        replies = [wire.read() for wire in send_together(cluster, "GET")]

    assert replies == [b"$1\r\n%d\r\n" % value for value in (1, 2, 3)]
    assert set(keys_of(cluster.node.requests)) == {"abc", "bc", "c"}


def test_writes_are_not_retried_if_the_reply_had_no_room(cluster):
    cluster.node.edit = keep_only_the_first_result

    replies = [wire.read() for wire in send_together(cluster, "INCR")]

    assert [reply[:1] for reply in replies] == [b":", b"-", b"-"]
    assert keys_of(cluster.writes) == ["abc"]


@pytest.mark.parametrize(("name", "reply"), [("GET", b"$-1\r\n"), ("INCR", b":1\r\n")])
def test_the_time_in_the_queue_counts_for_each_command_alone(cluster, name, reply):
    wires = {key: cluster.connect() for key in "abc"}
    block_the_queue(cluster, name)
    cluster.delay(names_in)
    for key, wire in wires.items():
        send(wire, f"{name} {key}")
        cluster.advance(0.35 * COMMAND_SECONDS)

    assert wires["a"].read().startswith(b"-UNAVAILABLE")
    wait_until(lambda: "b" in keys_of(cluster.node.requests))
    cluster.advance(0.35 * COMMAND_SECONDS)
    assert wires["b"].read().startswith(b"-UN")
    cluster.recover()

    assert wires["c"].read() == reply
    assert set(keys_of(cluster.node.requests)) == {"b", "c"}


def mset(prefix, count):
    return "MSET " + " ".join(f"{prefix}{number} 1" for number in range(count))


def transaction(prefix, count):
    return f"MULTI; {mset(prefix, count)}; EXEC"


@pytest.mark.slow
@pytest.mark.parametrize("bulk_call", [mset, transaction])
@pytest.mark.parametrize("count", [BATCH_OPS_MAX // 2, BATCH_OPS_MAX, GROUP_OPS_MAX + 1])
def test_bulk_calls_and_other_writes_leave_each_other_sequence_numbers(
    monkeypatch, bulk_call, count
):
    """A write that lacks sequence numbers could time out while other writes keep taking them."""

    def is_chunk(request):
        return is_write(request) and "compare" not in request

    monkeypatch.setattr(atomic, "TRANSACTION_KEYS_MAX", GROUP_OPS_MAX)
    with Cluster(large_transactions="split") as cluster:
        cluster.refuse(lambda request: "compare" in request, "too_large")
        cluster.delay(is_chunk)
        reply_counts = {}
        for text in (bulk_call("a", count), bulk_call("b", count), mset("c", 100)):
            wire = cluster.connect()
            reply_counts[wire] = send(wire, text)
            cluster.await_delayed()
            cluster.settle()
        cluster.node.deliver_late()

        assert all(read(*expected)[-1].endswith(OK) for expected in reply_counts.items())
        chunks = list(filter(is_chunk, cluster.writes))

    sent = [name[0] for request in chunks for name in names_in(request)]
    assert max(request["seq"] - request.get("ack", 0) for request in chunks) <= WINDOW // 2
    assert len(sent) == 2 * count + 100
    assert sent.index("c") <= 2 * BATCH_OPS_MAX
