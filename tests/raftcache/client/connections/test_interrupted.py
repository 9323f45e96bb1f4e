"""Calls that end anywhere: by an exception of a signal handler, or because their task is cancelled.

Afterwards the client works, its replies belong to its own calls, no lock stays held that nobody
holds, and what others hold through the same client stays theirs.
"""

import asyncio
import gc
import random
import signal
import sys
import threading
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path
from types import FrameType
from typing import Any, Self

import pytest

import raftcache.client
from raftcache.client import AsyncClient, Client, Get, Set, State
from raftcache.client.connections import threads
from raftcache.client.recipes import AsyncLock, Election, Lock
from tests.support.clients import playing
from tests.support.fake_store import FakeStore
from tests.support.node_scripts import assert_nothing_is_left, what_is_open

PATIENCE_S = 60.0
_FOLDER = str(Path(raftcache.client.__file__).parent)


# Where an exception hits a destructor, or the making of an object, Python says so.
pytestmark = [
    pytest.mark.slow,
    pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning"),
    pytest.mark.filterwarnings("ignore::ResourceWarning"),
]


@pytest.fixture(autouse=True)
def _collected() -> Iterator[None]:
    yield
    gc.collect()


class Ctrl(BaseException):
    """What a signal handler raises, as that of Ctrl-C does."""


class Interruption:
    """Raises an exception in this thread at the ``number``-th line that the client executes.

    With ``function``, only the lines of functions of that name count. A ``handler`` is called
    instead, like a signal handler that returns.
    """

    def __init__(
        self, number: int, function: str | None = None, handler: Callable[[], object] | None = None
    ) -> None:
        self._handler = handler
        self._left = number
        self._function = function
        self.happened = False

    def __enter__(self) -> Self:
        """Begin to count."""
        self._before = sys.gettrace()
        sys.settrace(self._trace)
        return self

    def __exit__(self, *_: object) -> bool:
        """Catch the exception."""
        sys.settrace(self._before)
        return self.happened and self._handler is None

    def _trace(self, frame: FrameType, event: str, _argument: object) -> Any:
        if not frame.f_code.co_filename.startswith(_FOLDER):
            return None
        if self._function not in (None, frame.f_code.co_name):
            return None
        if event == "line" or (event == "call" and self._function is None):
            if self._left == 0:
                sys.settrace(None)
                self.happened = True
                if self._handler is None:
                    raise Ctrl
                self._handler()
                return None
            self._left -= 1
        return self._trace


def _watch(client: Client) -> None:
    with client.watch("k", from_rev=1) as watch:
        event = watch.next(PATIENCE_S)
    assert event is not None
    assert event.value == b"v"


def _lock(client: Client) -> None:
    with Lock(client, "l"):
        pass


def _lead(client: Client) -> None:
    with Election(client, "l", on_risk=lambda _held: None) as leadership:
        assert not leadership.at_risk


CALLS: dict[str, Callable[[Client], object]] = {
    "get": lambda client: client.get("k"),
    "set": lambda client: client.set("other", "w"),
    "batch": lambda client: client.batch([Get("k"), Set("other", "w")]),
    "items": lambda client: list(client.items("k")),
    "session": lambda client: client.session(),
    "watch": _watch,
    "lock": _lock,
    "election": _lead,
}


@pytest.mark.parametrize("call", CALLS.values(), ids=list(CALLS))
def test_exception_at_any_line_of_a_call_leaves_the_client_usable(
    call: Callable[[Client], object],
) -> None:
    store = FakeStore()
    with (
        playing(store) as nodes,
        Client(nodes[0].endpoint, timeout=PATIENCE_S) as client,
        Client(nodes[0].endpoint, timeout=PATIENCE_S) as other,
    ):
        client.set("k", "v")
        mine = Lock(client, "mine").acquire()
        assert mine is not None
        number, happened = 0, True
        while happened:
            with Interruption(number) as interruption:
                call(client)
            happened = interruption.happened
            number += 1
            assert client.get("k") == b"v"
            for recipe in (Lock, Election) if call in {_lock, _lead} else ():
                with recipe(other, "l"):
                    pass
        assert not mine.lost
        assert mine.fence.key in store.values
        assert number > 10


def test_closing_may_be_interrupted_at_any_line_and_called_again() -> None:
    store = FakeStore()
    with playing(store) as nodes:
        before = what_is_open()
        number, happened = 0, True
        while happened:
            client = Client(nodes[0].endpoint, timeout=PATIENCE_S)
            held = Lock(client, "l").acquire()
            with Interruption(number) as interruption:
                client.close()
            happened = interruption.happened
            number += 1
            client.close()
            assert held is not None
            assert held.fence.key not in store.values
        assert_nothing_is_left(before)


def test_signals_at_random_moments_leave_the_client_usable() -> None:
    """As the test above, with the real thing: also while the thread waits."""
    chance = random.Random(5)
    store = FakeStore()

    def interrupt(*_: object) -> None:
        raise Ctrl

    former = signal.signal(signal.SIGALRM, interrupt)
    try:
        with playing(store) as nodes, Client(nodes[0].endpoint, timeout=PATIENCE_S) as client:
            client.set("k", "v")
            mine = Lock(client, "mine").acquire()
            for _ in range(200):
                call = chance.choice([*CALLS.values()])
                try:
                    signal.setitimer(signal.ITIMER_REAL, chance.uniform(1e-5, 5e-3))
                    call(client)
                    signal.setitimer(signal.ITIMER_REAL, 0)
                except Ctrl:
                    pass
                assert client.get("k") == b"v"
            with Lock(client, "l"), Election(client, "l"):
                pass
            assert mine is not None
            assert not mine.lost
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, former)


def test_the_exception_of_a_signal_handler_is_not_replaced_when_a_thread_starts(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """As `threading.Condition` does if its wait is interrupted at the wrong moment."""

    def start_thread(_thread: threading.Thread) -> None:
        lock = threading.Lock()
        with lock:
            lock.release()
            raise Ctrl

    monkeypatch.setattr(threading.Thread, "start", start_thread)
    with pytest.raises(Ctrl):
        threads.start(lambda: None, "thread")


def test_an_interrupted_wait_for_a_silent_node_holds_up_no_other_call() -> None:
    """It would until its deadline if the client went on waiting for the answer."""
    store = FakeStore()
    asked = threading.Event()

    def stall(_node: object, request: dict[str, Any]) -> bool:
        if request.get("key") != b"slow":
            return False
        asked.set()
        return True

    store.trouble = stall
    with playing(store) as nodes, Client(nodes[0].endpoint, timeout=PATIENCE_S) as client:
        main = threading.main_thread().ident
        assert main is not None

        def interrupt(*_: object) -> None:
            raise Ctrl

        former = signal.signal(signal.SIGUSR1, interrupt)

        def send() -> None:
            asked.wait()
            signal.pthread_kill(main, signal.SIGUSR1)

        thread = threading.Thread(target=send)
        thread.start()
        try:
            with pytest.raises(Ctrl):
                client.get("slow", timeout=100_000)
        finally:
            thread.join()
            signal.signal(signal.SIGUSR1, former)
        assert client.get("k") is None


async def _async_watch(client: AsyncClient) -> None:
    async with client.watch("k", from_rev=1) as watch:
        assert await watch.next(PATIENCE_S) is not None


async def _async_lock(client: AsyncClient) -> None:
    async with AsyncLock(client, "l"):
        await asyncio.sleep(0)


async def _async_pair(client: AsyncClient) -> None:
    lock = AsyncLock(client, "l")
    held = await lock.acquire(timeout=PATIENCE_S)
    assert held is not None
    await lock.release(held)


ASYNC_CALLS: dict[str, Callable[[AsyncClient], Awaitable[object]]] = {
    "get": lambda client: client.get("k"),
    "set": lambda client: client.set("other", "w"),
    "batch": lambda client: client.batch([Get("k"), Set("other", "w")]),
    "session": lambda client: client.session(),
    "watch": _async_watch,
    "lock": _async_lock,
    "acquire and release": _async_pair,
}


@pytest.mark.parametrize("call", ASYNC_CALLS.values(), ids=list(ASYNC_CALLS))
def test_task_cancelled_at_any_point_leaves_the_client_usable(
    call: Callable[[AsyncClient], Awaitable[object]],
) -> None:
    store = FakeStore()

    async def main(endpoint: str) -> None:
        async with (
            AsyncClient(endpoint, timeout=PATIENCE_S) as client,
            AsyncClient(endpoint, timeout=PATIENCE_S) as other,
        ):
            await client.set("k", "v")
            mine = await AsyncLock(client, "mine").acquire()
            turns, is_cancelled = 0, True
            while is_cancelled:
                task = asyncio.ensure_future(call(client))
                for _ in range(turns):
                    await asyncio.sleep(0)
                task.cancel()
                [result] = await asyncio.gather(task, return_exceptions=True)
                is_cancelled = isinstance(result, asyncio.CancelledError)
                assert is_cancelled or not isinstance(result, BaseException)
                turns += 1
                assert await client.get("k") == b"v"
                async with AsyncLock(other, "l"):
                    pass
            assert mine is not None
            assert not mine.lost
            assert mine.fence.key in store.values

    with playing(store) as nodes:
        asyncio.run(main(nodes[0].endpoint))


@pytest.mark.parametrize("name", ["set", "lock"])
def test_exception_at_any_line_under_asyncio_leaves_the_client_usable(name: str) -> None:
    store = FakeStore()

    async def main(endpoint: str) -> None:
        asyncio.get_running_loop().set_exception_handler(lambda *_: None)  # it would log each
        async with (
            AsyncClient(endpoint, timeout=PATIENCE_S) as client,
            AsyncClient(endpoint, timeout=PATIENCE_S) as other,
        ):
            await client.set("k", "v")
            mine = await AsyncLock(client, "mine").acquire()
            number, happened = 0, True
            while happened:
                with Interruption(number) as interruption:
                    await ASYNC_CALLS[name](client)
                happened = interruption.happened
                number += 1
                assert await client.get("k") == b"v"
                await client.set("other", "w")
                async with AsyncLock(other, "l"):
                    pass
            assert mine is not None
            assert not mine.lost
            assert mine.fence.key in store.values
            assert number > 10

    with playing(store) as nodes:
        asyncio.run(main(nodes[0].endpoint))


def test_an_exception_at_any_line_of_the_first_write_under_asyncio_keeps_no_other_waiting() -> None:
    """It opens the session, for which all others wait."""
    store = FakeStore()

    async def main(endpoint: str) -> None:
        asyncio.get_running_loop().set_exception_handler(lambda *_: None)
        happened, number = True, 0
        while happened:
            async with AsyncClient(endpoint, timeout=PATIENCE_S) as client:
                with Interruption(number) as interruption:
                    await client.session()
                happened = interruption.happened
                number += 1
                await client.set("k", "v")
                assert client.state is State.CONNECTED

    with playing(store) as nodes:
        asyncio.run(main(nodes[0].endpoint))


def test_an_exception_while_a_silence_is_noticed_under_asyncio_keeps_no_call_waiting() -> None:
    """The timer of a request goes off once only."""
    store = FakeStore()
    silent: list[object] = []

    def stall(_node: object, request: dict[str, Any]) -> bool:
        if request.get("key") != b"slow" or silent:
            return False
        silent.append(request)
        return True

    async def main(endpoints: list[str]) -> None:
        asyncio.get_running_loop().set_exception_handler(lambda *_: None)
        async with AsyncClient(endpoints, timeout=PATIENCE_S, coalesce=False) as client:
            happened, number = True, 1  # no signal handler runs at `try:` itself
            while happened:
                silent.clear()
                with Interruption(number, "_on_time") as interruption:
                    assert await client.get("slow") is None
                happened = interruption.happened
                number += 1
            assert number > 2

    store.trouble = stall
    with playing(store, 2) as nodes:
        asyncio.run(main([node.endpoint for node in nodes]))
