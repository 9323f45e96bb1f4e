"""A Lua process learns which keys belong to a job, and fetches them in one request."""

import random
from collections import deque

import pytest

from raftcache.gateway.redis.scripts.messages import Details, Mode, Run, Script, reads_of
from raftcache.gateway.redis.scripts.sandbox import runs
from raftcache.gateway.redis.scripts.sandbox.prefetch import key_templates
from raftcache.gateway.redis.scripts.sandbox.prefetch.key_templates import KeyTemplates
from raftcache.limits import KEY_BYTES_MAX

pytestmark = pytest.mark.slow

PREFIX = b"redis/0/"
IDS = [b"%032x" % random.Random(number).getrandbits(128) for number in range(3_000)]


@pytest.fixture(autouse=True)
def _nothing_learned(monkeypatch):
    monkeypatch.setattr(key_templates, "_RECENT_CALLS", deque())


def call_with(*arguments):
    return Script("digest", 0, [], list(arguments), is_read_only=False)


def requests_of(cluster, script, ids):
    """Run a Python function like a script, once for each ID; return the reads of each request."""
    requests = []

    def ask(request):
        requests.append(request.operations)
        return cluster.store.ask("group", do=request.operations)["results"]

    def evaluate(_source, task, calls, _seconds):
        script(lambda *arguments: calls.call(list(arguments)), *task.arguments)

    declared, details = [PREFIX + b"queue"], Details(pages=True)
    reads = reads_of(declared, details)
    results = cluster.store.ask("group", do=reads)["results"]
    tasks = [[call_with(b"job:", name)] for name in ids]
    run = Run(tasks, {"digest": b""}, declared, reads, results, 1 << 20, may_write=True)
    run.details, run.mode = details, Mode.ONE_REQUEST
    assert len(runs.run_group(run, ask, evaluate, [0, 0, len(ids)]).replies) == len(ids)
    return requests


@pytest.mark.parametrize("count", [1, 20])
@pytest.mark.parametrize("pop", [b"LPOP queue", b"RPOP queue", b"RPOPLPUSH queue queue"])
def test_one_request_fetches_the_keys_of_finished_and_of_next_jobs(cluster, pop, count):
    def finish_and_take(call, prefix, finished):
        assert call(b"GET", prefix + finished + b":lock") is None
        assert call(b"SCARD", prefix + finished + b":children") == 0
        taken = call(*pop.split())
        assert call(b"HGET", prefix + taken, b"id") == taken

    cluster.wire.ask_all([["HSET", b"job:" + name, "id", name] for name in IDS[:100]])
    cluster.wire.ask("RPUSH", "queue", *IDS[:100])
    for name in IDS[100:102]:
        requests_of(cluster, finish_and_take, [name])
        cluster.wire.ask(*pop.split())

    [reads] = requests_of(cluster, finish_and_take, IDS[-count:])

    assert len(reads) == 4 * count


def test_one_request_fetches_the_pages_for_the_members_of_the_next_calls(cluster):
    def add(call, _prefix, name):
        assert call(b"SADD", b"queue", name) == 1

    cluster.wire.ask("SADD", "queue", *IDS[50:])

    assert len(requests_of(cluster, add, IDS[:50])) == 1


def test_no_guess_is_too_long_or_in_another_database():
    long = b"x" * KEY_BYTES_MAX
    calls = [call_with(name) for name in (b"A", b"B", long, b"C")]
    templates = KeyTemplates([calls], lambda _end, _count: [])
    for name in (b"A", b"B"):
        templates.begin_call()
        templates.note_read("get", PREFIX + name)
        templates.note_read("get", b"redis/1/" + name)
        predicted = templates.reads_with("get", PREFIX + name)
        templates.end_call()

    assert predicted == [("get", PREFIX + b"B"), ("get", PREFIX + b"C")]
