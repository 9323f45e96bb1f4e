"""Writes with ``wait=False``: their order, their bounds and their failures."""

import asyncio
import gc
import logging
import os
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest

from raftcache.client import (
    AsyncClient,
    AsyncNearCache,
    Client,
    Codec,
    Compare,
    Fence,
    Get,
    NearCache,
    Timeout,
    Unreachable,
)
from raftcache.client.connections.blocking import write_queue
from raftcache.client.requests.clock import now_ms
from raftcache.client.requests.prefixes import keys_used
from raftcache.operations import OPERATIONS
from tests.support.clients import connected
from tests.support.fake_node import refusal
from tests.support.gate import Gate
from tests.support.memory_node import MemoryNode
from tests.support.waiting import BOUND_S, wait_until

from .forking import fork_in_c, in_child

plain = pytest.mark.parametrize("variant", ["plain"])


@pytest.fixture(autouse=True)
def _sent_only_on_demand(monkeypatch):
    monkeypatch.setattr(write_queue, "COLLECT_MS", 600_000)
    monkeypatch.setattr(write_queue, "SEND_MS", 600_000)


@pytest.fixture
def node(request):
    with MemoryNode(**getattr(request, "param", {})) as made:
        yield made


@pytest.fixture
def gate(node, monkeypatch):
    return Gate(node, monkeypatch)


def batches(node):
    return [one["ops"] for one in node.requests if one["op"] == "batch"]


def in_pipeline(client):
    pipeline = client.wrap(client.pipeline())
    result = pipeline.get("k")
    pipeline.send()
    return result.result()


CALLS = {
    "get": lambda c: c.get("k") == b"1",
    "local get": lambda c: c.get("k", local=True) == b"1",
    "get_many": lambda c: c.get_many(["a", "k"]) == {"k": b"1"},
    "exists": lambda c: c.exists("k"),
    "ttl": lambda c: c.ttl("k"),
    "first key": lambda c: c.range("", limit=1, keys_only=True).items,
    "range": lambda c: c.range(start="a", end="l").count == 1,
    "keys": lambda c: c.collect(c.keys()) == [b"k"],
    "count": lambda c: c.count() == 1,
    "set": lambda c: not c.write("k", "2").created,
    "add": lambda c: not c.add("k", "2"),
    "cas": lambda c: c.cas("k", "2", if_value="1"),
    "update": lambda c: c.update("k", lambda old: old * 2) == b"11",
    "delete": lambda c: c.delete("k"),
    "delete_many": lambda c: c.delete_many(["k"]) == 1,
    "delete_range": lambda c: c.delete_range("k") == 1,
    "clear": lambda c: c.clear() == 1,
    "incr": lambda c: c.incr("k") == 2,
    "incr_float": lambda c: c.incr_float("k", 0.5) == 1.5,
    "append": lambda c: c.append("k", "x") == 2,
    "expire": lambda c: c.expire("k", 60),
    "copy from": lambda c: c.copy("k", "other"),
    "copy to": lambda c: c.set("a", "2") and not c.copy("a", "k", replace=False),
    "compare": lambda c: c.txn([Compare("k", "exists", "=", to=True)]).succeeded,
    "txn": lambda c: c.txn([], [Get("k")]).results[0].value == b"1",
    "batch": lambda c: c.batch([Get("a"), Get("k")])[1].value == b"1",
    "pipeline": lambda c: in_pipeline(c) == b"1",
}


@pytest.mark.parametrize("variant", ["plain", "namespace"])
def test_later_calls_see_the_write(client):
    for name, call in CALLS.items():
        client.delete_range("")
        assert client.set("k", "1", wait=False) == 0
        assert call(client), name


@plain
def test_calls_between_two_batches_wait_for_the_second_write_of_their_key(client, node):
    def write_again(request, reply):
        if request["op"] == "batch" and request["ops"][0].get("value") == b"first":
            client._root._enqueue([{"op": "set", "key": b"k", "value": b"1"}])
        return reply

    node.edit = write_again
    for name, call in CALLS.items():
        client.delete_range("")
        written = client.write_stats()["written"]
        client.set("k", "first", wait=False)
        client.flush()
        assert client.write_stats()["written"] == written + 1
        assert call(client), name
        assert client.write_stats()["written"] == written + 2, name


def test_every_field_that_names_keys_counts():
    requests = {
        "key": {"key": b"k"},
        "target": {"key": b"a", "target": b"k"},
        "keys": {"keys": [b"a", b"k"]},
        "prefix": {"prefix": b""},
        "start": {"start": b"k", "end": b"k\0"},
        "fence": {"key": b"a", "fence": {"key": b"k"}},
        **{name: {name: [{"key": b"k"}]} for name in ("ops", "compare", "then", "else")},
    }
    of_gateways = {"group", "redis_transaction"}
    for row in OPERATIONS.values():
        # A watch reports the write as an event.
        if row.scope == "keys" and row.name not in {*of_gateways, "watch"}:
            names = requests.keys() & row.request.__struct_encode_fields__
            assert names - {"fence"}, row.name
            assert all(keys_used(requests[name], {b"k"}) == [b"k"] for name in names)


@pytest.mark.parametrize("variant", ["plain", "namespace"])
def test_calls_on_other_keys_do_not_wait(client):
    client.set("k", "1", wait=False)
    client.set("kk", "2")
    client.set("m1", "1", wait=False)
    assert (client.get("m"), client.exists("m"), client.ttl("m")) == (None, False, None)
    assert client.range(start="a", end="k").count == client.count("l") == 0
    with client.wrap(client.lock("lock")):
        assert client.write_stats() == {"written": 0, "failed": 0}


def test_writes_are_sent_together_and_in_order(client, node):
    for number in range(50):
        client.set("k", str(number), ttl=60, wait=False)
    client.flush()
    assert client.write_stats() == {"written": 50, "failed": 0}
    assert {len(ops) for ops in batches(node)} == {50}
    assert client.get_record("k").key_version == 50
    assert client.get("k") == b"49"


@plain
def test_writes_are_sent_without_another_call(client, monkeypatch):
    monkeypatch.setattr(write_queue, "COLLECT_MS", 1)
    for number in (1, 2):
        client.set("k", "1", wait=False)
        wait_until(lambda: client.write_stats()["written"] == number)  # noqa: B023


def test_threads_see_the_writes_of_each_other(node):
    with Client(node.endpoint, timeout=BOUND_S) as client, ThreadPoolExecutor(8) as pool:

        def write(key):
            client.set(key, key, wait=False)
            return pool.submit(client.get, key)

        keys = [b"%d" % number for number in range(200)]
        assert [read.result() for read in pool.map(write, keys)] == keys


@pytest.mark.parametrize("variant", ["plain", "namespace"])
def test_near_caches_see_the_write(client, kind):
    make = NearCache if kind == "sync" else AsyncNearCache
    near = client.wrap(make(client.inner, "", max_age=600))
    for writer, value in ((near, b"1"), (client, b"2")):
        wait_until(lambda hits=near.stats().hits: [near.get("k")] and near.stats().hits > hits)  # noqa: B008
        writer.set("k", value, wait=False)
        assert near.get("k") == value


@plain
@pytest.mark.parametrize(
    "option",
    [
        {"bind": True},
        {"if_mod_rev": 0},
        {"if_value": ""},
        {"fence": Fence(b"l", 1)},
        {"timeout": 1},
    ],
)
def test_options_that_need_a_reply_are_refused(client, option):
    with pytest.raises(ValueError, match="wait=False excludes"):
        client.set("k", "1", wait=False, **option)


@plain
@pytest.mark.parametrize(
    "node", [{"value_bytes_max": 1_000, "request_bytes": 20_000}], indirect=True
)
def test_bad_writes_fail_alone_and_are_logged_once(client, caplog):
    client.set("large", "old")
    for key, size in (("a", 1), ("large", 1_001), ("", 1), ("huge", 30_000), ("z", 1)):
        client.set(key, b"v" * size, wait=False)
    assert client.get_many(["a", "large", "huge", "z"]) == {"a": b"v", "large": b"old", "z": b"v"}
    assert client.write_stats() == {"written": 2, "failed": 3}
    assert ["b'large'" in record.message for record in caplog.records] == [True]


@pytest.mark.parametrize("variant", ["plain", "namespace"])
def test_subclasses_of_bytes_can_be_queued(client):
    class Binary(bytes):
        pass

    own_codec = client.wrap(client.namespace("", codec=Codec(Binary, bytes)))
    client.set(Binary(b"a"), Binary(b"1"), wait=False)
    own_codec.set("b", b"2", wait=False)
    assert client.get_many(["a", "b"]) == {"a": b"1", "b": b"2"}


@plain
@pytest.mark.parametrize("node", [{"cache_bytes": 2**15, "eviction": "none"}], indirect=True)
def test_a_full_cache_stores_what_fits(client):
    for number in range(60):
        client.set(str(number), b"v" * 1_000, wait=False)
    stored = client.count()
    assert 0 < stored < 60
    assert client.write_stats() == {"written": stored, "failed": 60 - stored}


LIMITS = pytest.mark.parametrize(("limit", "two"), [("BYTES_MAX", 2 * 502), ("WRITES_MAX", 2)])


@plain
@LIMITS
def test_a_caller_waits_only_if_its_write_exceeds_the_queue(client, monkeypatch, limit, two):
    monkeypatch.setattr(write_queue, limit, two)
    client.set("a", "1", wait=False)
    client.set("b", "1", wait=False)
    assert client.write_stats()["written"] == 0
    for number, key in enumerate("cdefg", 1):
        client.set(key, "1", wait=False)
        assert client.write_stats()["written"] >= number
    assert client.count() == 7
    assert client.write_stats() == {"written": 7, "failed": 0}


@plain
def test_a_value_may_be_larger_than_the_queue(client, monkeypatch):
    monkeypatch.setattr(write_queue, "BYTES_MAX", 1_000)
    client.set("k", b"v" * 2_000, wait=False)
    assert client.write_stats() == {"written": 1, "failed": 0}


@plain
def test_a_cluster_that_answers_gets_writes_of_any_age(client, monkeypatch):
    monkeypatch.setattr(write_queue, "ANSWER_MS", write_queue.SEND_MS + 1)
    client.set("k", "1", wait=False)
    assert client.get("k") == b"1"


@plain
@pytest.mark.parametrize("node", [{"cache_bytes": 2**15, "eviction": "none"}], indirect=True)
def test_a_full_cache_does_not_keep_callers_waiting(client, monkeypatch):
    monkeypatch.setattr(write_queue, "WRITES_MAX", 5)
    for number in range(60):
        client.set(str(number), b"v" * 1_000, wait=False)
    stored = client.count()
    assert client.write_stats() == {"written": stored, "failed": 60 - stored}


def test_tasks_that_wait_for_room_keep_their_order_and_let_others_run(node, gate, monkeypatch):
    monkeypatch.setattr(write_queue, "WRITES_MAX", 1)

    async def fill():
        async with AsyncClient(node.endpoint, timeout=BOUND_S) as client:
            gate.close()
            tasks = [asyncio.create_task(client.set("k", value, wait=False)) for value in "abcd"]
            await asyncio.to_thread(wait_until, lambda: gate.refusals)
            assert [task.done() for task in tasks] == [True, False, False, False]
            gate.open()  # as after a failover
            await asyncio.gather(*tasks)
            return await client.get("k"), client.write_stats()

    assert asyncio.run(fill()) == (b"d", {"written": 4, "failed": 0})


@plain
@LIMITS
def test_an_outage_ends_the_wait_for_room(client, gate, monkeypatch, limit, two):
    monkeypatch.setattr(write_queue, limit, two)
    with gate.outage():
        for key in "abc":
            client.set(key, "1", wait=False)
        wait_until(lambda: client.write_stats()["failed"] == 3)
        for key in "def":
            client.set(key, "1", wait=False)
        assert client.write_stats() == {"written": 0, "failed": 4}
    assert list(client.get_many(list("abcdef"))) == ["d", "e"]


@plain
def test_the_end_of_an_outage_is_noticed_without_a_write(client, gate, monkeypatch):
    monkeypatch.setattr(write_queue, "WRITES_MAX", 0)
    with gate.outage():
        client.set("a", "1", wait=False)
    wait_until(lambda: not client._root._write_queue._is_outage)
    client.set("b", "1", wait=False)
    assert client.write_stats() == {"written": 1, "failed": 1}


@pytest.mark.filterwarnings("ignore::ResourceWarning")
@pytest.mark.slow
def test_nobody_waits_for_room_if_no_node_accepts_a_connection(dead_endpoint, monkeypatch):
    monkeypatch.setattr(write_queue, "WRITES_MAX", 0)
    monkeypatch.setattr(write_queue, "SEND_MS", 2_000)
    with Client(dead_endpoint) as client:
        for key in "ab":
            client.set(key, "1", wait=False)
        assert client.write_stats() == {"written": 0, "failed": 1}


def replace_or_delete(client, key, value):
    """Queue a write as the backends for Django and Flask do."""
    write, repair = {"op": "set", "key": key, "value": value}, {"op": "delete", "key": key}
    client._run(client._root._enqueue([write], [repair]))


def test_the_repair_of_a_dropped_write_follows_the_queued_writes_of_its_key(
    node, gate, monkeypatch
):
    monkeypatch.setattr(write_queue, "BYTES_MAX", 3 * 502)
    with Client(node.endpoint, timeout=BOUND_S) as client:
        put = partial(replace_or_delete, client)
        with gate.outage():
            put(b"a", b"0")
            client.flush()
            for key, value in ((b"a", b"1"), (b"b", b"1"), (b"a", b"2" * 600), (b"b", b"2" * 600)):
                put(key, value)
            put(b"b", b"3")
        assert client.get_many(["a", "b"]) == {"b": b"3"}


def test_a_write_is_refused_if_its_repair_has_no_room(node, gate, monkeypatch):
    monkeypatch.setattr(write_queue, "WRITES_MAX", 0)
    monkeypatch.setattr(write_queue, "REPAIR_BYTES_MAX", 2 * 501)
    with Client(node.endpoint, timeout=BOUND_S) as client:
        for _ in range(2):
            client.set_many(dict.fromkeys("abc", "old"))
            with gate.outage():
                replace_or_delete(client, b"a", b"new")
                wait_until(lambda: not client._write_queue._writes)
                replace_or_delete(client, b"b", b"new")
                with pytest.raises(Unreachable, match="keeps its old value"):
                    replace_or_delete(client, b"c", b"new")
            assert client.get_many(list("abc")) == {"c": b"old"}


@pytest.mark.parametrize("node", [{"value_bytes_max": 10, "request_bytes": 4_096}], indirect=True)
def test_flush_waits_for_repairs_of_any_size(node):
    keys = [b"%0900d" % number for number in range(10)]
    with Client(node.endpoint, timeout=BOUND_S) as client, Client(node.endpoint) as other:
        for key in keys:
            client.set(key, "old")
        for key in keys:
            replace_or_delete(client, key, b"v" * 11)
        client.flush()
        assert other.count(timeout=BOUND_S) == 0


def raise_once(monkeypatch, owner, name, error):
    """Let the next call of a method raise an exception."""
    method, errors = getattr(owner, name), [error]

    def failing(*arguments, **options):
        if errors:
            raise errors.pop()
        return method(*arguments, **options)

    monkeypatch.setattr(owner, name, failing)


@plain
@pytest.mark.parametrize("error", [MemoryError, SystemExit])
@pytest.mark.parametrize(
    ("owner", "name", "failed"),
    [
        (write_queue.WriteQueue, "_step", 0),
        (write_queue.WriteQueue, "_next_batch", 0),
        (write_queue.WriteSender, "send", 1),
    ],
)
def test_the_thread_survives_any_exception(client, monkeypatch, caplog, owner, name, failed, error):
    raise_once(monkeypatch, owner, name, error())
    for key in "ab":
        client.set(key, "1", wait=False)
        client.flush()
    assert client.write_stats() == {"written": 2 - failed, "failed": failed}
    assert error.__name__ in caplog.text


@plain
@pytest.mark.parametrize(("error", "failed"), [(Unreachable, 0), (Timeout, 1)])
def test_a_pause_of_the_program_is_no_outage(client, monkeypatch, error, failed):
    def pause(*_arguments):
        del sender._transport.perform
        sender.deadline_ms = now_ms() - 10_000
        raise error("the deadline has passed")

    monkeypatch.setattr(write_queue, "ANSWER_MS", write_queue.SEND_MS + 1)  # all writes are old
    monkeypatch.setattr(write_queue, "_BATCH_OPS", 1)
    client.set("a", "1", wait=False)
    client.flush()
    sender = client._root._write_queue._sender
    sender._transport.perform = pause

    for key in "bc":
        client.set(key, "1", wait=False)
    client.flush()

    assert client.write_stats() == {"written": 3 - failed, "failed": failed}


@plain
def test_the_thread_survives_a_handler_of_its_log(client, monkeypatch):
    raise_once(monkeypatch, logging.getLogger("raftcache.client"), "handle", SystemExit())
    client.set("", "an invalid key", wait=False)
    client.set("k", "1", wait=False)
    assert client.get("k") == b"1"
    assert client.write_stats() == {"written": 1, "failed": 1}


def test_threads_fill_a_short_queue_while_others_read_ranges(node, monkeypatch):
    monkeypatch.setattr(write_queue, "WRITES_MAX", 20)
    with Client(node.endpoint, timeout=BOUND_S) as client, ThreadPoolExecutor(4) as pool:

        def fill(prefix):
            for number in range(100):
                client.set(f"{prefix}{number}", "1", wait=False)
            return client.count(prefix)

        assert list(pool.map(fill, "abcdefgh")) == [100] * 8
        assert client.write_stats() == {"written": 800, "failed": 0}


@pytest.mark.slow
def test_writes_are_dropped_in_an_outage(kind, node, monkeypatch):
    is_down = [True]
    node.store.refuse = lambda _request: refusal("no_leader") if is_down else None

    with connected(kind, node) as client:
        monkeypatch.setattr(write_queue, "SEND_MS", 900)
        client.set("k", "old", wait=False)
        client.flush()
        is_down.clear()
        assert client.get("k") is None
        assert client.write_stats() == {"written": 0, "failed": 1}

        is_down.append(True)
        monkeypatch.setattr(write_queue, "SEND_MS", 60_000)  # This one outlasts the outage.
        client.set("k", "new", wait=False)
        with pytest.raises(Unreachable, match="earlier writes"):
            client.get("k", timeout=0)
        with pytest.raises(Timeout, match="earlier writes"):
            client.flush(timeout=0)
        is_down.clear()
        client.flush()
        assert client.write_stats() == {"written": 1, "failed": 1}


@plain
@pytest.mark.parametrize("outlasts_session", [False, True])
@pytest.mark.slow
def test_an_unanswered_write_can_not_arrive_after_a_later_delete(
    client, node, monkeypatch, outlasts_session
):
    client.set("a", "1", wait=False)
    client.flush()
    held, serve = [], node._script

    def hold(node, request):
        if any(op.get("key") == b"k" for op in request.get("ops", ())):
            client._root._write_queue._sender._sessions.current.ended = outlasts_session
            return held.append(request)
        return serve(node, request)

    node._script = hold
    monkeypatch.setattr(write_queue, "SEND_MS", 2_000)
    client.set("k", "late", wait=False)
    assert not client.delete("k")
    node._script = lambda node, request: serve(node, held[0] | {"id": -5}) or serve(node, request)
    assert client.get("k") is None
    assert client.write_stats() == {"written": 1, "failed": 1}


def test_close_sends_the_queue_and_ends_its_session_and_threads(kind, node):
    before = set(threading.enumerate())
    with connected(kind, node) as client:
        client.set("k", "1", wait=False)
    assert client.write_stats() == {"written": 1, "failed": 0}
    assert node.requests[-1]["op"] == "session_close"
    wait_until(lambda: set(threading.enumerate()) <= before)


@pytest.mark.filterwarnings("ignore::ResourceWarning")
def test_a_dropped_client_sends_its_queue(node):
    Client(node.endpoint).set("k", "1", wait=False)
    gc.collect()
    wait_until(lambda: node.requests and node.requests[-1]["op"] == "session_close")
    assert len(batches(node)) == 1


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
@pytest.mark.parametrize("fork", [os.fork, fork_in_c])
def test_a_child_process_has_a_queue_of_its_own(node, fork):
    with Client(node.endpoint, timeout=BOUND_S) as client:
        client.set("parent", "1", wait=False)

        def child():
            client.set("child", "1", wait=False)
            assert list(client.keys()) == [b"child"]
            client.close()

        in_child(fork, child)
        assert client.get_record("parent").key_version == 1


PROGRAM_START = """
import asyncio, sys, threading
from raftcache.client import *
from raftcache.client.connections.blocking import write_queue

write_queue.COLLECT_MS = write_queue.SEND_MS = 600_000
"""
PROGRAMS = {
    "exit": "c = Client(sys.argv[1]); c.set('k', '1', wait=False)",
    "asyncio": "c = AsyncClient(sys.argv[1]); asyncio.run(c.set('k', '1', wait=False))",
    # Python 3.12.0 to 3.12.2 start no threads at exit. Looking up a host name needs one, too.
    "no new threads": """
def refuse(_thread):
    raise RuntimeError("can't create new thread at interpreter shutdown")

c = Client(sys.argv[1].replace("127.0.0.1", "localhost"))
c.set("k", "1", wait=False)
threading.Thread.start = refuse
""",
}


@pytest.mark.processes
@pytest.mark.parametrize("name", PROGRAMS)
def test_the_end_of_the_interpreter_waits(node, name):
    program = f"{PROGRAM_START}\n{PROGRAMS[name]}"
    done = subprocess.run(
        [sys.executable, "-c", program, node.endpoint],
        capture_output=True,
        text=True,
        check=False,
        timeout=BOUND_S,
    )
    assert (done.returncode, done.stderr) == (0, "")
    with Client(node.endpoint, timeout=BOUND_S) as client:
        assert client.get("k") == b"1"


REPAIRING_PROGRAM = """
client = Client(sys.argv[1])
for key in map(b"%d".__mod__, range(1_000)):
    client._enqueue([{"op": "set", "key": key, "value": b"large"}], [{"op": "delete", "key": key}])
"""


@pytest.mark.parametrize("node", [{"value_bytes_max": 4}], indirect=True)
@pytest.mark.processes
def test_the_end_of_the_interpreter_waits_for_repairs(node):
    with Client(node.endpoint, timeout=BOUND_S) as client:
        client.set_many({str(number): "old" for number in range(1_000)})
        command = [sys.executable, "-c", PROGRAM_START + REPAIRING_PROGRAM, node.endpoint]
        subprocess.run(command, capture_output=True, check=True)
        assert client.count() == 0


@plain
def test_cached_functions_need_not_wait(client):
    calls = []
    double = client.cached(lambda n: calls.append(n) or 2 * n, wait_for_write=False, key=str)
    assert double(1) == 2
    assert client.write_stats()["written"] == 0
    assert (double(1), double(2), calls) == (2, 4, [1, 2])
    double.invalidate(2)
    assert client.count("cached/") == 1


@plain
def test_a_lost_result_frees_its_claim(client, gate):
    double = client.cached(lambda n: 2 * n, wait_for_write=False, key=str)
    assert double(1) == 2
    with gate.outage():
        client.flush()
    assert client.count("cached/") == 0


@plain
@pytest.mark.parametrize(
    "node", [{"value_bytes_max": 1_000, "request_bytes": 20_000}], indirect=True
)
@pytest.mark.parametrize("size", [2_000, 30_000])
def test_other_callers_learn_that_a_result_can_not_be_stored(client, size):
    large = client.cached(lambda n: "v" * n, wait_for_write=False, key=str)
    large(size)
    assert client.count("cached/") == 0
    watch = client.wrap(client.watch(prefix="cached/", from_rev=1))
    assert [watch.next(BOUND_S).kind for _ in range(2)] == ["set", "set"]


@plain
def test_a_queued_result_keeps_its_claim_and_does_not_undo_an_invalidation(client, node):
    double = client.cached(lambda n: 2 * n, wait_for_write=False, key=str)
    double(1)
    with Client(node.endpoint, timeout=BOUND_S) as other:
        [claim] = other.keys("cached/")
        assert other.delete(claim)
        client.flush()
        assert other.count("cached/") == 0
