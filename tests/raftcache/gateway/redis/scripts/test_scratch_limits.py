"""The limits of a script's private copy of its keys, tested with lowered values.

The tests use transactions that contain ``SUNION``, because these transactions run like scripts.
"""

import asyncio
import itertools
from contextlib import asynccontextmanager

import msgspec
import pytest

from raftcache.gateway.redis.scripts import commands, group_runs, messages
from raftcache.gateway.redis.scripts.sandbox import runs
from raftcache.gateway.redis.scripts.sandbox.scratch import budget, scratch
from raftcache.gateway.redis.scripts.workers import Workers
from tests.support.redis_cluster import (
    Cluster,
    mentions,
    read,
    run,
    send,
)
from tests.support.redis_gateway import command

from .calls import array


class Threads(Workers):
    """Replaces the Lua processes with threads, so that a test can patch their limits.

    The threads can only run commands that need no Lua.
    """

    def __init__(self):
        super().__init__()
        self.progress = memoryview(bytearray(messages.Progress.BYTES)).cast("I")

    async def prepare(self):
        pass

    @asynccontextmanager
    async def take(self):
        yield self

    async def call(self, run, answer):
        loop = asyncio.get_running_loop()
        questions = []

        def ask(question):
            question = messages.decode_report(msgspec.msgpack.encode(question))
            questions.append(asyncio.run_coroutine_threadsafe(answer(question), loop))
            answered = questions[-1].result()
            if answered.has_failed:
                raise runs.AbandonedError
            return answered.content

        try:
            ending = await asyncio.to_thread(runs.run_group, run, ask, None, self.progress)
        finally:
            for question in questions:
                question.cancel()
        return messages.decode_report(msgspec.msgpack.encode(ending))


@pytest.fixture
def cluster(monkeypatch):
    monkeypatch.setattr(commands, "Workers", Threads)
    monkeypatch.setattr(group_runs, "GROUP_SECONDS", 1_000)
    with Cluster() as running:
        yield running


def transaction(text):
    return f"MULTI; SUNION lock; {text}; EXEC"


def execute(cluster, text):
    return run(cluster.wire, transaction(text))[-1]


def execute_together(cluster, texts):
    """Let transactions queue behind a delayed transaction, so that they form one group."""
    cluster.delay(mentions("lock"))
    reply_counts = {}
    for text in ["DEL lock", *texts]:
        wire = cluster.connect()
        reply_counts[wire] = send(wire, transaction(text))
        cluster.settle()
    cluster.recover()
    return [read(wire, count)[-1] for wire, count in reply_counts.items()][1:]


@pytest.mark.parametrize(
    ("limit", "value"),
    [
        ("TRANSACTION_KEYS_MAX", 3),
        ("TRANSACTION_COMMANDS_MAX", 3),
        ("SCRIPT_CALLS_MAX", 4),
        ("SCRIPT_DATA_BYTES_MAX", 1_250),
    ],
)
def test_scripts_that_share_a_commit_do_not_share_the_limits(cluster, monkeypatch, limit, value):
    monkeypatch.setattr(budget, limit, value)
    texts = [
        "; ".join(f"SET {key} {'v' * 50}" for key in keys)
        for keys in ("abc", "def", "ghi", range(4))
    ]

    *valid, refused = execute_together(cluster, texts)

    assert valid == [array(b"*0", *[b"+OK"] * 3)] * 3
    assert b"divide the work" in refused


def test_an_error_in_the_gateway_fails_only_one_transaction_of_a_group(cluster, monkeypatch):
    run_operations = scratch.Scratch.run

    def fail_for_b(copy, operations):
        if mentions("b")(operations):
            raise ZeroDivisionError
        return run_operations(copy, operations)

    monkeypatch.setattr(scratch.Scratch, "run", fail_for_b)

    first, failed, last = execute_together(cluster, ["INCR n", "SET a 1; GET b", "INCR n"])

    assert failed.startswith(b"-ERR nothing was changed")
    assert (first, last, cluster.names) == (array(b"*0", b":1"), array(b"*0", b":2"), ["n"])


def test_a_transaction_whose_replies_are_too_large_stores_nothing(cluster, monkeypatch):
    monkeypatch.setattr(runs, "TRANSACTION_REPLY_BYTES_MAX", 1)

    assert execute(cluster, "SET a 1; GET a") == array(b"*0", b"+OK", b"$1\r\n1")
    assert b"its reply has more than" in execute(cluster, "SET b 1; GET b; GET b")
    assert cluster.names == ["a"]


def test_deleting_an_absent_key_is_no_change(cluster, monkeypatch):
    monkeypatch.setattr(budget, "TRANSACTION_KEYS_MAX", 1)
    monkeypatch.setattr(budget, "TRANSACTION_COMMANDS_MAX", 1)

    assert execute(cluster, "DEL a b; SET c 1") == array(b"*0", b":0", b"+OK")


def test_slow_commands_count_for_the_total_processor_time(cluster, monkeypatch):
    seconds = itertools.count(step=5)
    monkeypatch.setattr(budget, "thread_time", seconds.__next__)
    monkeypatch.setattr(budget, "monotonic", itertools.count().__next__)

    assert b"more than 12 s of processor time" in execute(cluster, "INCR a; INCR a; INCR a")
    assert cluster.names == []


@pytest.mark.parametrize(
    ("commands", "is_stopped"),
    [
        (["SUNION a", "SUNION a"], True),
        (["SUNION a", "SUNION b"], False),
        (["SUNIONSTORE b a", "SUNIONSTORE b a"], False),
    ],
    ids=["repeated read", "distinct reads", "repeated write"],
)
def test_repeated_reads_add_less_time_under_a_lock(cluster, monkeypatch, commands, is_stopped):
    monkeypatch.setattr(budget, "SMALL_CALLS", 1)
    monkeypatch.setattr(budget, "SCRIPT_REPEATED_CALL_SECONDS", 0)
    monkeypatch.setattr(budget, "SCRIPT_CALL_SECONDS", 1)
    monkeypatch.setattr(budget, "thread_time", itertools.count().__next__)
    monkeypatch.setattr(budget, "SCRIPT_TOTAL_CPU_SECONDS", 0)
    monkeypatch.setattr(budget, "monotonic", itertools.count().__next__)

    reply = execute(cluster, "; ".join(["SADD a 1", *commands, "GET c"]))

    assert (b"of processor time" in reply) == is_stopped
    assert ("a" not in cluster.names) == is_stopped


def test_a_script_is_stopped_if_it_lists_more_than_a_commit_can_check(cluster, monkeypatch):
    monkeypatch.setattr(scratch, "COMPARED_KEYS_MAX", 3)

    cluster.wire.ask("MSET", "a", 1, "b", 1, "c", 1)
    assert execute(cluster, "KEYS *").endswith(command("a", "b", "c"))

    cluster.wire.ask("SET", "d", 1)
    assert b"it lists more than 3 keys" in execute(cluster, "KEYS *")
