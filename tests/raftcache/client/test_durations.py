"""Every public parameter that takes a duration means what it reads like, or raises.

The parameters are found in the public signatures. A new one fails here until it has a rule.
"""

import inspect
import math
import re
from contextlib import suppress
from datetime import timedelta
from fractions import Fraction
from typing import NamedTuple, get_overloads

import pytest

from raftcache import client as api
from raftcache.client import Get, Unreachable, recipes
from tests.support.clients import connected
from tests.support.memory_node import MemoryNode

_DURATION_NAME = re.compile("timeout|ttl$|delay|_age|seconds|interval|period|patience|deadline")
_RESULTS = {"Item", "Record", "Session", "StrItem", "Watch", "AsyncWatch"}
"""Programs receive objects of these classes, and do not call their constructors."""
_INVALID = ["5", b"5", [5], 5j, math.nan]
_HUGE = [1e18, 1e308, 10**400, timedelta.max, math.inf]
_PASSED = [-0.001, -2, -1e18, -(10**400), -math.inf, timedelta(seconds=-1), timedelta.min]
_ZERO = [0, 0.0, timedelta(0)]
_MINUS_ONE = [-1, -1.0]
_USUAL = [60, 60.5, timedelta(minutes=1), Fraction(121, 2)]
_VALUES = [*_INVALID, *_HUGE, *_PASSED, *_ZERO, *_MINUS_ONE, *_USUAL, True, False]


class Rule(NamedTuple):
    """The values that a parameter takes. All others raise TypeError or ValueError."""

    works: list
    has_passed: tuple = ()
    """The call may raise Unreachable."""


_WAIT = Rule([*_USUAL, *_HUGE, *_PASSED, *_ZERO, *_MINUS_ONE, True, False])
_LOCK_TIMEOUT = Rule([*_USUAL, *_HUGE, *_PASSED, *_ZERO, *_MINUS_ONE])
_REQUEST_TIMEOUT = Rule([*_USUAL, *_HUGE], (*_PASSED, *_ZERO, *_MINUS_ONE))
_DELAY = Rule([*_USUAL, *_ZERO, False])
_RULES = {
    r"(Lock|Semaphore|Election)\.acquire:timeout": _WAIT,
    r"(WorkQueue\.get|Watch\.next):timeout|cached:wait": _WAIT,
    r"(Lock|Semaphore|Election|\w+\.lock):timeout": _LOCK_TIMEOUT,
    r"Client:timeout": Rule([*_USUAL, *_HUGE, *_PASSED, *_ZERO]),
    r"(Client|Namespace|NearCache|WorkQueue|Job)\.\w+:timeout": _REQUEST_TIMEOUT,
    r".*:(delay|retry_delay|stale)": _DELAY,
    r".*:(ttl|session_ttl)": Rule(_USUAL),
    r"NearCache:max_age": Rule([*_USUAL, 1e18, 1e308, timedelta.max]),
    r"cached:patience": Rule([*_USUAL, *_HUGE]),
}


def _callables():
    """Yield each public function, constructor and method, with its name."""
    for module in (api, recipes):
        for name in module.__all__:
            value = getattr(module, name)
            if getattr(value, "__name__", None) != name:  # a constant or an alias
                continue
            if inspect.isclass(value) and not issubclass(value, Exception):
                methods = inspect.getmembers(value, inspect.isfunction)
                yield from ((f"{name}.{own}", it) for own, it in methods if own[0] != "_")
                if name not in _RESULTS:
                    yield name, value
            elif inspect.isfunction(value):
                yield name, value


def _parameters(function):
    """Return the parameters by name, with those that only an overload shows."""
    variants = [*(get_overloads(function) if inspect.isfunction(function) else ()), function]
    return {
        name: parameter
        for variant in variants
        for name, parameter in inspect.signature(variant).parameters.items()
        if name != "self" and parameter.kind is not parameter.VAR_KEYWORD
    }


def _is_duration(parameter):
    if parameter.annotation is bool:
        return False
    is_typed = re.search("Seconds|timedelta", str(parameter.annotation))
    return bool(is_typed or _DURATION_NAME.search(parameter.name))


CALLABLES = dict(_callables())
DURATIONS = [
    f"{name}:{parameter.name}"
    for name, function in CALLABLES.items()
    for parameter in _parameters(function).values()
    if _is_duration(parameter)
]


def _blocking_name(name):
    return re.sub("^(Async|async_)", "", name)


def rule_of(duration):
    matching = (_RULES[it] for it in _RULES if re.fullmatch(it, _blocking_name(duration)))
    return next(matching, None)


class Caller:
    """Makes any public call, in a state in which it has nothing to wait for."""

    def __init__(self, client, node):
        self.client = client
        self.node = node
        self.count = 0

    def call(self, name, **options):
        self.count += 1
        self.client.delete_range("")
        owner, _, method = _blocking_name(name).partition(".")
        arguments = self._arguments(name) | options
        if not method:
            return self._use(CALLABLES[name](**arguments))
        subject = self._subject(owner)
        try:
            result = getattr(subject, method)(**arguments)
            if method in {"items", "keys"}:
                self.client.collect(result)
        finally:
            if owner in {"NearCache", "Watch"}:
                subject.close()
        return result

    def _arguments(self, name):
        values = {
            **dict.fromkeys(["key", "source", "prefix", "operation"], "k"),
            **dict.fromkeys(["value", "target"], "1"),
            **dict.fromkeys(["by", "job_id", "places", "ttl"], 1),
            "client": self.client.inner,
            "default": "1",
            "endpoints": self.node.endpoint,
            "function": lambda _old: "1",
            "keys": ["k"],
            "name": f"name {self.count}",
            "operations": [Get("k")],
            "values": ["1"] if "Queue" in name else {"k": "1"},
        }
        parameters = _parameters(CALLABLES[name]).values()
        needed = [it.name for it in parameters if it.default is it.empty]
        if name.endswith("range"):
            needed.append("prefix")
        if name.endswith("Pipeline.add"):
            needed.append("value")
        if name.endswith(".get"):
            needed = [it for it in needed if it != "default"]
        found = {it: values[it] for it in needed}
        return found | {"if_mod_rev": 0} if name.endswith(".cas") else found

    def _use(self, made):
        """Use the result of a constructor or a function, if it checks its arguments only then."""

        async def coroutine_function():
            pass

        if isinstance(made, api.Operation):
            self.client.batch([made])
        elif inspect.isfunction(made):
            made(coroutine_function if self.client.loop else lambda: None)
        elif hasattr(made, "close"):
            self.client.wrap(made).close()

    def _subject(self, owner):
        client = self.client
        name = f"name {self.count}"
        match owner:
            case "Client":
                return client
            case "Namespace":
                return client.wrap(client.namespace("shop/"))
            case "NearCache":
                kind = api.AsyncNearCache if client.loop else api.NearCache
                return client.wrap(kind(client.inner, ""))
            case "Pipeline":
                return client.pipeline()
            case "Watch":
                return client.wrap(client.watch("k", from_rev=client.set("k", "1")))
            case "WorkQueue" | "Job":
                queue = client.recipe("WorkQueue", name)
                queue.put("1")
                return queue if owner == "WorkQueue" else client.wrap(queue.get())
        return client.recipe(owner, name, *[2] * (owner == "Semaphore"))


@pytest.fixture(scope="module")
def callers():
    with (
        MemoryNode() as node,
        connected("sync", node, session_ttl=600) as blocking,
        connected("async", node, session_ttl=600) as with_loop,
    ):
        yield {False: Caller(blocking, node), True: Caller(with_loop, node)}


def _is_among(value, values):
    return any(value is other for other in values)


def test_the_signatures_have_the_known_kinds_of_durations():
    names = {"timeout", "ttl", "session_ttl", "delay", "retry_delay", "max_age"}
    assert {it.partition(":")[2] for it in DURATIONS} == {*names, "stale", "wait", "patience"}


@pytest.mark.completeness
def test_every_duration_has_a_rule():
    assert [it for it in DURATIONS if rule_of(it) is None] == []


@pytest.mark.slow
@pytest.mark.parametrize("duration", DURATIONS)
def test_a_duration_takes_the_values_of_its_rule_and_refuses_all_others(duration, callers):
    name, _, parameter = duration.partition(":")
    rule = rule_of(duration)
    caller = callers[name != _blocking_name(name)]

    for value in _VALUES:
        if _is_among(value, rule.works):
            caller.call(name, **{parameter: value})
        elif _is_among(value, rule.has_passed):
            with suppress(Unreachable):
                caller.call(name, **{parameter: value})
        else:
            with pytest.raises((TypeError, ValueError), match=f"^{parameter} is "):
                caller.call(name, **{parameter: value})


# What the values mean while there is something to wait for

_FOREVER = [True, math.inf, 10**400]
FOREVER = pytest.mark.parametrize("value", _FOREVER, ids=lambda it: f"{it!s:.5}")
FOREVER_FOR_LOCKS = pytest.mark.parametrize(
    "value", [*_FOREVER, *_MINUS_ONE], ids=lambda it: f"{it!s:.5}"
)
AT_ONCE = [False, 0, -0.001, -2, -math.inf, timedelta(seconds=-1)]
HOLDERS = pytest.mark.parametrize("name", ["Lock", "Semaphore", "Election"])


@pytest.fixture
def variant():
    return "plain"


def holder(client, name, **options):
    return client.recipe(name, "l", *[1] * (name == "Semaphore"), **options)


def polls(store):
    """Return how many polls of watches have asked the node to wait for more than a second."""
    return sum(it["op"] == "watch" and it["wait_ms"] > 1_000 for it in store.requests)


@HOLDERS
@FOREVER_FOR_LOCKS
def test_acquire_waits_whatever_the_timeout_of_its_object_is(client, store, name, value):
    made = holder(client, name, timeout=0)
    held = made.acquire()

    waiting = client.begin(made.inner.acquire, value)
    client.until(lambda: waiting.done() or polls(store))
    made.release(held)

    assert polls(store)
    assert client.finish(waiting) is not None


@HOLDERS
def test_an_object_with_the_timeout_minus_one_waits(client, store, name):
    made = holder(client, name, timeout=-1)
    held = made.acquire()

    waiting = client.begin(made.inner.acquire)
    client.until(lambda: waiting.done() or polls(store))
    made.release(held)

    assert client.finish(waiting) is not None


@HOLDERS
def test_acquire_tries_once_if_no_time_is_left(client, store, name):
    made = holder(client, name)
    for value in AT_ONCE:
        assert made.acquire(value) is not None
        assert made.acquire(value) is None
        made.release()

    assert "watch" not in store.ops()


@FOREVER_FOR_LOCKS
def test_waiting_forever_for_the_own_lock_raises(kind, client, value):
    lock = client.inner.lock("l")

    async def nested():
        async with lock:
            await lock.acquire(value)

    with pytest.raises(RuntimeError, match="would wait for itself"):  # noqa: PT012 - either client
        if kind == "async":
            client.run(nested())
        with lock:
            lock.acquire(value)


@FOREVER
def test_a_queue_waits_for_a_job(client, store, value):
    queue = client.recipe("WorkQueue", "q")

    waiting = client.begin(queue.inner.get, value)
    client.until(lambda: waiting.done() or polls(store))
    queue.put("job")

    assert client.finish(waiting).value == b"job"


@FOREVER
def test_a_watch_waits_for_a_change(client, store, value):
    watch = client.watch("k", from_rev=1)

    waiting = client.begin(watch.next, value)
    client.until(lambda: waiting.done() or polls(store))
    store.set(b"k", b"v")

    assert client.finish(waiting).value == b"v"


def test_queues_and_watches_do_not_wait_if_no_time_is_left(client, store):
    queue = client.recipe("WorkQueue", "q")
    watch = client.wrap(client.watch("k"))

    for value in [*AT_ONCE, *_MINUS_ONE]:  # a remaining time in whole seconds can be -1
        assert (queue.get(value), watch.next(value)) == (None, None)
    assert not any(request.get("wait_ms") for request in store.requests)


def test_a_call_without_time_says_so(client, store):
    with pytest.raises(Unreachable, match="the timeout is too short"):
        client.get("k", timeout=-1)
    assert store.requests == []


@pytest.mark.parametrize("options", [{"ttl": 0.0001}, {"ttl": 2e9, "stale": 2e9}])
def test_a_cached_function_refuses_times_with_which_no_result_could_be_stored(client, options):
    with pytest.raises(ValueError, match=r"^ttl (plus stale )?is .* it must be at"):
        client.cached(lambda: 1, **options)
