"""Every call of both clients reports its outcome correctly if one of its requests is lost.

Each request is dropped in turn, together with its retries, until the deadline passes.
"""

import asyncio
import inspect
import re
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager, suppress
from functools import partial

import pytest

import raftcache.client
from raftcache.client import (
    AsyncNearCache,
    Compare,
    Delete,
    Get,
    Incr,
    NearCache,
    Set,
    pipeline,
    recipes,
)
from raftcache.client.queues import job_steps
from raftcache.client.requests import clearing, many_keys
from raftcache.errors import DefiniteError, IndefiniteError, RequestError
from tests.support.clients import connected
from tests.support.lost_requests import (
    LONG_S,
    TIMEOUTS_S,
    USUAL,
    LossyNode,
    Prepared,
    Promise,
    check_lost_requests,
)

KEYS = {"a": b"1", "b": b"2", "c": b"3"}
UNDONE = Promise(is_undone=True)
COMPLETED = Promise(is_completed=True)
BEST_EFFORT = Promise(is_best_effort=True)


class Case:
    """The arguments of a method call.

    If the call needs a specially prepared object, ``of(client)`` creates that object.
    """

    def __init__(self, *arguments, of=None, promise=USUAL, **options):
        self.arguments, self.options = arguments, options
        self.of, self.promise = of, promise


def finished(client, result):
    """Await the result of a call, and exhaust it if it is an iterator."""
    if inspect.isawaitable(result):
        return client.run(result)
    return client.collect(result) if isinstance(result, Iterator | AsyncIterator) else result


def near_cache(client):
    return client.wrap((AsyncNearCache if client.loop else NearCache)(client.inner, ""))


def with_json(client):
    """Return a JSON view in which a condition on the value of `a` needs an extra read.

    The read is needed because the stored bytes differ from the codec's encoding of the value.
    """
    client.set("a", b"[1,  2]")
    return client.wrap(client.namespace("", codec="json"))


def watch(client):
    return client.wrap(client.watch("a", from_rev=1))


def lock(name, *arguments, **options):
    return lambda client: client.recipe(name, "name", *arguments, **options)


def acquired(create):
    def prepare(client):
        made = create(client)
        assert made.acquire()
        return made

    return prepare


def queue(client):
    """Return a queue in which job 1 has failed and job 2 is waiting."""
    jobs = client.wrap(client.queue("mail", max_attempts=1))
    jobs.put_many([b"failed", b"waiting"])
    client.wrap(jobs.get()).release()
    return jobs


def job(client):
    jobs = client.wrap(client.queue("mail"))
    jobs.put(b"claimed")
    return client.wrap(jobs.get())


def entered(create):
    def prepare(client):
        made = create(client)
        made.__enter__()
        return made

    return prepare


WRITES = {
    "add": [Case("new", b"1")],
    "append": [Case("a", b"0")],
    "batch": [Case([Incr("a"), Get("b"), Delete("c")])],
    "cas": [Case("a", b"2", if_value=b"1")],
    "copy": [Case("a", "new", move=True)],
    "delete": [Case("a")],
    "delete_many": [Case(list(KEYS))],
    "delete_range": [Case("a")],
    "expire": [Case("a", 600)],
    "get": [Case("a")],
    "incr": [Case("a")],
    "incr_float": [Case("a", 0.5)],
    "set": [Case("a", b"new")],
    "set_many": [Case(dict.fromkeys(KEYS, b"new"))],
    "txn": [Case([Compare("a", "value", "=", b"1")], [Incr("b")], [Delete("c")])],
    "update": [Case("a", lambda value: value + b"0")],
    "write": [Case("a", b"new")],
}
"""The cases for the methods that both clients and near caches have."""
COMMANDS = WRITES | {
    "clear": [Case()],
    "count": [Case()],
    "exists": [Case("a")],
    "get_many": [Case(list(KEYS))],
    "get_or_set": [Case("new", b"1")],
    "get_record": [Case("a")],
    "items": [Case()],
    "keys": [Case()],
    "range": [Case("")],
    "ttl": [Case("expiring")],
}
MAPPING = {
    "__contains__": [Case("a")],
    "__delitem__": [Case("a")],
    "__getitem__": [Case("a")],
    "__iter__": [Case()],
    "__setitem__": [Case("a", b"new")],
}
CONDITIONS = {
    "batch": [Case([Set("a", 1, if_value=[1, 2])], of=with_json)],
    "cas": [Case("a", 1, if_value=[1, 2], of=with_json)],
    "delete": [Case("a", if_value=[1, 2], of=with_json)],
    "set": [Case("a", 1, if_value=[1, 2], of=with_json)],
    "txn": [Case([Compare("a", "value", "=", [1, 2])], [Incr("b")], [Delete("c")], of=with_json)],
}
ABOUT_NODES = {name: [Case()] for name in ("hash", "members", "status")}
PIPELINE = {name: cases for name, cases in COMMANDS.items() if hasattr(pipeline.Pipeline, name)}


def lease_calls(create):
    return {
        "acquire": [Case(of=create, promise=UNDONE)],
        "release": [Case(of=acquired(create), promise=COMPLETED)],
        "locked": [Case(of=acquired(create))],
        "contenders": [Case(of=acquired(create))],
        "__enter__": [Case(of=create, promise=UNDONE)],
        "__exit__": [Case(None, None, None, of=entered(create), promise=COMPLETED)],
    }


CASES = {
    "Client": (lambda client: client, COMMANDS | MAPPING | ABOUT_NODES),
    "Namespace": (lambda client: client, COMMANDS),
    "Conditions": (None, CONDITIONS),
    "NearCache": (near_cache, WRITES | {"load": [Case()]}),
    "Watch": (watch, {"next": [Case(promise=Promise(may_find_nothing=True))]}),
    "Lock": (None, lease_calls(lock("Lock", delay=600))),
    "Semaphore": (None, lease_calls(lock("Semaphore", 1))),
    "Election": (
        acquired(lock("Election", "me")),
        lease_calls(lock("Election", "me")) | {"leader": [Case()]},
    ),
    "WorkQueue": (
        queue,
        {
            "put": [Case(b"new"), Case(b"new", delay=6_000)],
            "put_many": [Case([b"x", b"y", b"z"])],
            "get": [Case(promise=UNDONE)],
            "stats": [Case()],
            "failed": [Case()],
            "retry": [Case(1)],
            "discard": [Case(1)],
            "clear": [Case()],
        },
    ),
    "Job": (
        job,
        {
            "ack": [Case(), Case([Incr("a")])],
            "release": [Case(promise=COMPLETED), Case(delay=6_000, promise=COMPLETED)],
            "postpone": [Case(promise=COMPLETED), Case(6_000, promise=COMPLETED)],
            "__exit__": [
                Case(None, None, None),
                Case(KeyError, KeyError("failed"), None, promise=BEST_EFFORT),
            ],
        },
    ),
}
"""Maps each class name to a function that creates an instance, and to the cases of each method."""


@pytest.fixture(autouse=True)
def _small_requests(monkeypatch):
    """Lower the limits, so that a call on three keys or jobs needs two requests."""
    monkeypatch.setattr(many_keys, "OPERATIONS_MAX", 2)
    monkeypatch.setattr(pipeline, "OPERATIONS_MAX", 2)
    monkeypatch.setattr(job_steps, "OPERATIONS_MAX", 4)
    monkeypatch.setattr(clearing, "PAGE_KEYS", 2)


def comparable(result):
    """Return a result without its times and addresses."""
    if result is None:
        return None
    if isinstance(result, dict) and "store_rev" in result:  # a node's status
        return sorted(result)
    return re.sub(r"\d+\.\d{3,}|[\d.]+ s\b|ttl=[\d.]+|^(599|600)\.\d+", "*", repr(result))


def check(kind, create_call, promise=USUAL, *, prefix=""):
    """Check the call that ``create_call(client, timeout)`` returns."""

    @contextmanager
    def prepare(seconds):
        with LossyNode() as node, connected(kind, node, timeout=LONG_S, session_ttl=600) as root:
            client = root.wrap(root.namespace(prefix)) if prefix else root
            client.batch([*map(Set, KEYS, KEYS.values()), Set("expiring", b"4", ttl=600)])
            call = create_call(client, seconds)
            yield Prepared(node, lambda: comparable(finished(client, call())), client.until)

    check_lost_requests(prepare, promise)


def set_default_timeout(client, seconds):
    client.inner._timeout = client._root._timeout = seconds


def all_cases():
    for name, (create, methods) in CASES.items():
        for method, cases in methods.items():
            for kind in ["sync"] if method in MAPPING else ["sync", "async"]:
                for number, case in enumerate(cases):
                    test = f"{kind}-{name}.{method}-{number}"
                    yield pytest.param(kind, name, create, method, case, id=test)


@pytest.mark.slow
@pytest.mark.parametrize(("kind", "name", "create", "method", "case"), list(all_cases()))
def test_a_call_reports_what_has_happened(kind, name, create, method, case):
    def create_call(client, seconds):
        target = (case.of or create)(client)
        function, options = getattr(target, method), {}
        if "timeout" in inspect.signature(getattr(target.inner, method, function)).parameters:
            options["timeout"] = seconds
        # In calls that wait for a lock or a job, `timeout` limits the wait, not the requests.
        if not options or case.promise is UNDONE:
            set_default_timeout(client, seconds)
        return partial(function, *case.arguments, **case.options, **options)

    check(kind, create_call, case.promise, prefix="shop/" * (name == "Namespace"))


@pytest.mark.parametrize("method", PIPELINE)
def test_a_command_of_a_pipeline_has_the_outcome_of_its_batch(kind, method):
    def create_call(client, seconds):
        commands = client.wrap(client.pipeline(timeout=seconds))
        [case] = PIPELINE[method]
        deferred = getattr(commands, method)(*case.arguments, **case.options)

        def call():
            with suppress(RequestError):
                commands.send()
            return deferred.result()

        return call

    check(kind, create_call)


@pytest.mark.parametrize("position", range(3))
def test_a_pipeline_ends_with_the_batch_that_was_lost(kind, position):
    with LossyNode() as node, connected(kind, node) as client:
        client.session()
        commands = client.wrap(client.pipeline(timeout=0.5))
        sums = [commands.incr(f"n{number}") for number in range(6)]
        node.lose_request(position)

        with pytest.raises(IndefiniteError), commands:
            pass
        node.deliver_late()

        for number, deferred in enumerate(sums):
            is_stored = client.exists(f"n{number}")
            try:
                assert (deferred.result(), is_stored) == (1, True)
            except DefiniteError:
                assert not is_stored
            except IndefiniteError:
                assert number // 2 <= position


@pytest.mark.parametrize("method", ["session", "incr"])
def test_a_call_that_opens_the_session(kind, method):
    @contextmanager
    def prepare(seconds):
        with LossyNode() as node, connected(kind, node, timeout=LONG_S) as client:
            call = partial(getattr(client, method), *["a"] * (method == "incr"), timeout=seconds)
            yield Prepared(node, lambda: bool(call()), client.until)

    check_lost_requests(prepare)


@pytest.mark.parametrize(("method", "arguments"), [("flush", []), ("get", ["a"]), ("incr", ["a"])])
def test_a_call_that_waits_for_a_queued_write(kind, method, arguments):
    with LossyNode() as node, connected(kind, node, timeout=LONG_S) as client:
        client.set("a", b"1")
        node.loses = lambda request: "b'41'" in repr(request)
        client.set("a", b"41", wait=False)

        with pytest.raises(RequestError):
            getattr(client, method)(*arguments, timeout=TIMEOUTS_S[0])
        assert client.write_stats()["written"] == 0

        node.deliver_late()
        client.flush()
        assert client.get("a") == b"41"


def test_a_watch_begins_at_a_revision_that_the_cluster_has_named(kind, monkeypatch):
    monkeypatch.setattr("raftcache.client.watch.ANNOUNCE_MS", 50)

    def create_call(client, seconds):
        def call():
            with client.wrap(client.watch("a")) as started:
                return started.next_rev

        set_default_timeout(client, seconds)
        return call

    check(kind, create_call)


def test_a_client_closes_although_its_requests_are_lost(kind):
    with LossyNode() as node, connected(kind, node, timeout=LONG_S) as client:
        client.session()
        node.loses = lambda _request: True

        client.close()

        with pytest.raises(ValueError, match="closed"):
            client.get("a")


def test_a_ping_without_an_answer_fails(kind, dead_endpoint):
    """Use a dead endpoint, because ``LossyNode`` always answers pings."""
    with connected(kind, dead_endpoint, timeout=LONG_S) as client, pytest.raises(RequestError):
        client.ping(timeout=TIMEOUTS_S[0])


@pytest.mark.slow
def test_the_function_of_an_election_runs_only_in_a_leader(kind):
    def create_call(client, seconds):
        def lead(held):
            assert held.fence.create_rev
            return asyncio.sleep(0, "done") if client.loop else "done"

        set_default_timeout(client, seconds)
        return partial(client.recipe("Election", "name").inner.run, lead)

    check(kind, create_call, UNDONE)


@pytest.mark.slow
def test_a_loop_over_a_queue_gets_its_job_after_a_loss(kind):
    """The loop has no deadline, so each request is dropped only once and its retry succeeds."""
    for position in range(3):
        with LossyNode() as node, connected(kind, node) as client:
            jobs = client.wrap(client.queue("mail", max_attempts=1))
            jobs.put(b"waiting")
            set_default_timeout(client, 0.3)
            node.lose_request(position)
            loses = node.loses
            node.loses = lambda request, node=node, loses=loses: not node.lost and loses(request)

            found = client.run(anext(aiter(jobs.inner)) if client.loop else next(iter(jobs.inner)))

            assert (found.value, found.attempt) == (b"waiting", 1)


def double(number):
    return 2 * number


@pytest.mark.parametrize("options", [{}, {"near": True}], ids=str)
@pytest.mark.slow
def test_a_cached_function_returns_its_result(kind, options):
    def create_call(client, seconds):
        return partial(client.cached(double, patience=seconds, **options), 21)

    check(kind, create_call, BEST_EFFORT)


@pytest.mark.slow
def test_an_invalidation(kind):
    def create_call(client, seconds):
        function = client.cached(double)
        function(21)
        set_default_timeout(client, seconds)
        return partial(function.invalidate, 21)

    check(kind, create_call)


WITHOUT_REQUESTS = {
    *("add_listener", "remove_listener", "write_stats", "local", "namespace", "check"),
    *("lock", "queue", "pipeline"),
}
OTHER_TESTS = {
    "Client": {"session", "flush", "ping", "watch", "close"},
    "NearCache": {"stats", "close"},
    "Watch": {"close"},
    "Pipeline": {*PIPELINE, "send"},
    "Election": {"run"},
}
"""The methods that are not in ``CASES``."""


def public_classes():
    for module in (raftcache.client, recipes):
        for name in module.__all__:
            if name.startswith("Async"):
                yield getattr(module, name)
                yield getattr(module, name.removeprefix("Async"))


@pytest.mark.parametrize("public", list(public_classes()))
@pytest.mark.completeness
def test_every_method_has_a_case(public):
    name = public.__name__.removeprefix("Async").replace("Namespace", "Client")
    methods = {
        method for method, _ in inspect.getmembers(public, callable) if not method.startswith("_")
    }
    _, cases = CASES.get(name, (None, {}))

    assert methods - {*cases, *OTHER_TESTS.get(name, ()), *WITHOUT_REQUESTS} == set()
