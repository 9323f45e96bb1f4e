"""The exception of a signal handler reaches the caller, also where errors are ignored."""

import asyncio
import functools
import signal
from dataclasses import dataclass
from unittest.mock import Mock

import pytest

from raftcache.client import AsyncClient, Client, Codec, discovery, recipes
from raftcache.client.requests.comparisons import is_same
from raftcache.client.requests.interruptions import suppress_unless_interrupted
from raftcache.client.requests.recipe_keys import is_skipped
from raftcache.client.requests.wire_format import decoded
from raftcache.integrations.objects import ObjectCache
from raftcache.integrations.options import read_options
from tests.support.waiting import BOUND_S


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
