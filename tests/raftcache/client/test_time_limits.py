"""The exception of a time limit reaches the caller, also where errors are ignored."""

import asyncio
import ctypes
import functools
import signal
import sys
import threading
from dataclasses import dataclass
from unittest.mock import Mock

import pytest

from raftcache.client import AsyncClient, Client, Codec, discovery, recipes
from raftcache.client.connections.shared import threads
from raftcache.client.requests.comparisons import is_same
from raftcache.client.requests.interruptions import suppress_unless_interrupted
from raftcache.client.requests.recipe_keys import is_skipped
from raftcache.client.requests.wire_format import decoded
from raftcache.integrations.objects import ObjectCache
from raftcache.integrations.options import read_options
from tests.support.waiting import BOUND_S, wait_until


class TimeLimitError(RuntimeError):
    """What a job system raises in a job."""


def plain(_number, _frame):
    raise TimeLimitError


def with_any_arguments(*_arguments):
    raise TimeLimitError


def without_its_arguments(number, frame):
    del number, frame
    raise TimeLimitError


class OneShot:
    def __call__(self, number, _frame):
        signal.signal(number, signal.SIG_IGN)
        plain(number, None)


@pytest.fixture(autouse=True)
def _handler():
    before = signal.signal(signal.SIGUSR1, plain)
    yield
    signal.signal(signal.SIGUSR1, before)


def interrupt(*_arguments):
    signal.raise_signal(signal.SIGUSR1)


@pytest.fixture
def cached(node):
    with Client(node.endpoint, timeout=BOUND_S) as client:
        yield client, recipes.cached(client, ttl=600, patience=BOUND_S, key=lambda: "")


@pytest.mark.parametrize(
    "handler",
    [plain, functools.partial(plain), with_any_arguments, without_its_arguments, OneShot()],
)
def test_an_exception_passes_only_if_its_function_ran_as_a_signal_handler(handler):
    signal.signal(signal.SIGUSR1, handler)

    with pytest.raises(TimeLimitError), suppress_unless_interrupted(Exception):
        interrupt()
    with suppress_unless_interrupted(Exception):
        plain(signal.SIGUSR1, None)


@pytest.mark.parametrize(
    "use",
    [
        lambda codec: decoded(codec, b"k", b"v"),
        lambda codec: is_same(codec, b"v", b"v"),
        lambda codec: is_skipped(codec, b"lock-held/l", b"v"),
        lambda codec: read_options({"SERIALIZER": b"v"}, {"serializer": codec.decode}),
    ],
    ids=["get", "comparison", "range", "option"],
)
def test_a_time_limit_in_a_codec_is_raised(use):
    with pytest.raises(TimeLimitError):
        use(Codec(bytes, interrupt))


def test_a_time_limit_in_the_serializer_of_a_backend_is_raised(node, monkeypatch):
    objects = ObjectCache(node.endpoint, "")
    monkeypatch.setattr(objects, "_run", lambda *_, **__: b"v")
    monkeypatch.setattr(objects.serializer, "loads", interrupt)

    with pytest.raises(TimeLimitError):
        objects.get("k")


def test_a_time_limit_in_the_write_of_a_result_is_raised(cached, monkeypatch):
    client, decorate = cached

    with pytest.raises(TimeLimitError):
        decorate(lambda: monkeypatch.setattr(client, "_perform", interrupt))()


@dataclass
class Price:
    cents: int
    on_creation = int

    def __post_init__(self):
        self.on_creation()


def test_a_time_limit_in_the_class_of_a_stored_result_is_raised(cached, monkeypatch):
    calls = []

    def interrupt_once(_self):
        monkeypatch.undo()
        interrupt()

    @cached[1]
    def price() -> Price:
        calls.append(None)
        return Price(1)

    price()
    monkeypatch.setattr(Price, "on_creation", interrupt_once)

    with pytest.raises(TimeLimitError):
        price()
    assert len(calls) == 1


def test_a_time_limit_in_an_annotation_is_raised(cached):
    @cached[1]
    def price() -> "interrupt()":
        return 1

    with pytest.raises(TimeLimitError):
        price()


@pytest.mark.parametrize("place", ["discovery", "connection"])
def test_a_timeout_error_of_a_handler_is_no_error_of_the_system(node, monkeypatch, tmp_path, place):
    def time_out(_number, _frame):
        raise TimeoutError("the time limit")

    async def get():
        async with AsyncClient(node.endpoint, timeout=1) as client:
            monkeypatch.setattr(client._transport, "_connection", interrupt)
            await client.get("k")

    signal.signal(signal.SIGUSR1, time_out)
    monkeypatch.setattr(discovery, "_find_state_file", lambda _: Mock(read_bytes=interrupt))

    with pytest.raises(TimeoutError, match="the time limit"):
        Client.local(tmp_path) if place == "discovery" else asyncio.run(get())


def raise_in_thread(call, function_name):
    """Run a call in a thread, and end it as Dramatiq does once it stays in the named function."""
    raised, places = [], [None]

    def stays():
        frame = sys._current_frames()[thread.ident]
        places.append((frame.f_code.co_qualname, frame.f_lasti))
        return places[-1] == places[-2] and places[-1][0] == function_name

    def run():
        with pytest.raises(TimeLimitError):
            call()
        raised.append(True)

    thread = threading.Thread(target=run, daemon=True)
    thread.start()
    wait_until(stays)
    ctypes.pythonapi.PyThreadState_SetAsyncExc(
        ctypes.c_ulong(thread.ident), ctypes.py_object(TimeLimitError)
    )
    wait_until(lambda: raised)


@pytest.mark.parametrize(
    ("call", "function_name"),
    [
        (lambda client: client.lock("held").acquire(), "Signal.wait"),
        (lambda client: client.queue("empty").get(timeout=600), "Signal.wait"),
        (lambda client: client._sleep(600), "pause"),
    ],
    ids=["lock", "job", "pause"],
)
def test_a_time_limit_ends_a_waiting_thread(cached, monkeypatch, call, function_name):
    monkeypatch.setattr(threads, "_THREAD_WAKE_S", 0.02)
    client = cached[0]

    with client.lock("held"):
        raise_in_thread(lambda: call(client), function_name)

    wait_until(lambda: client.count("lock/") == 0)


def test_a_time_limit_in_the_wait_for_a_session_leaves_the_client_usable(cached, monkeypatch):
    client = cached[0]
    lock = client._sessions._opening

    def acquire(*arguments):
        lock.acquire(*arguments)
        raise TimeLimitError

    monkeypatch.setattr(client._sessions, "_opening", Mock(wraps=lock, acquire=acquire))

    with pytest.raises(TimeLimitError):
        client.session()
    assert lock.acquire(False)
    lock.release()
