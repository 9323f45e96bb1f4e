"""Operating system threads, also under gevent, and how to wait for them.

gevent replaces Python's threads, locks and sleep with greenlets, which all run in one thread. A
call to libzmq would block all of them. So sockets are used in real threads even under gevent, and
only the wait for such a thread uses gevent.
"""

import math
import select
import sys
import threading
import time
from collections.abc import Callable
from functools import partial
from importlib import import_module
from typing import Any

from raftcache.client.finalization import require_threads
from raftcache.client.requests.clock import now_s

from .guard import RESTART_S, Guard


def original(module: str, name: str) -> Any:
    """Return a function of the standard library without gevent's changes."""
    monkey = sys.modules.get("gevent.monkey")
    if monkey is not None:
        return monkey.get_original(module, name)
    return getattr(import_module(module), name)


allocate_lock: Callable[[], Any] = original("_thread", "allocate_lock")
get_ident: Callable[[], int] = original("_thread", "get_ident")
sleep: Callable[[float], None] = original("time", "sleep")
new_poll: Callable[[], Any] | None = original("select", "poll") if hasattr(select, "poll") else None
"""None if ``select.poll`` is missing, as on Windows."""


_WAKE_S = 0.1
_THREAD_WAKE_S = 1.0
"""How long any thread sleeps at a time. An exception that another thread raises in it, such as
Dramatiq's time limit, arrives only when it wakes up. Smaller: idle threads cost more."""


class Signal:
    """A one-time event. One thread sets it, and the thread that created it waits for it."""

    __slots__ = ("_lock",)

    def __init__(self) -> None:
        self._lock = allocate_lock()
        self._lock.acquire()

    def wait(self, seconds: float = -1) -> bool:
        """Wait for the signal, at most this many seconds. Negative: forever.

        Python may miss an operating system signal that arrives just before it waits for a lock, or
        in another thread. So the main thread wakes up more often, which lets signal handlers run.
        """
        if self._lock.locked():
            require_threads()
        until = math.inf if seconds < 0 else now_s() + seconds
        wake_s = _WAKE_S if runs_signal_handlers(get_ident()) else _THREAD_WAKE_S
        while True:
            left = until - now_s()
            if self._lock.acquire(True, max(0.0, min(left, wake_s))):
                return True
            if left <= wake_s:
                return False

    def give(self) -> None:
        """Set the event."""
        self._lock.release()


def pause(seconds: float) -> None:
    """Sleep in the application's thread or greenlet, so that a time limit can end the sleep."""
    while seconds > _THREAD_WAKE_S:
        time.sleep(_THREAD_WAKE_S)
        seconds -= _THREAD_WAKE_S
    time.sleep(seconds)


def runs_signal_handlers(ident: int) -> bool:
    """Return whether signal handlers, or other greenlets, can run in the thread ``ident``."""
    return ident == threading.main_thread().ident or uses_gevent()


def signal() -> "Signal | _GreenSignal":
    """Return an event that the current thread or greenlet can wait for."""
    return _GreenSignal() if uses_gevent() and not sys.is_finalizing() else Signal()


def start(
    function: Callable[[], None], name: str, *, once: bool = False
) -> threading.Thread | None:
    """Run ``function`` in an operating system thread that does not keep the process alive.

    An exception is logged. Then the function is called again until it returns, unless ``once``.
    Under gevent this returns None, because thread objects are greenlets there.
    """
    refuse_eventlet()
    require_threads()
    function = partial(_run_guarded, function, name, once=once)
    if uses_gevent():
        original("_thread", "start_new_thread")(function, ())
        return None
    thread = threading.Thread(target=function, name=name, daemon=True)
    try:
        thread.start()
    except RuntimeError as error:
        # If a signal handler raises an exception while Python waits for the thread to begin, Python
        # may release a lock twice, and this error takes the place of that exception.
        if str(error) == "release unlocked lock" and error.__context__ is not None:
            raise error.__context__ from None
        raise
    return thread


def _run_guarded(function: Callable[[], None], name: str, *, once: bool) -> None:
    guard = Guard(f"the thread {name}")
    while True:
        with guard:
            function()
            return
        if once:
            return
        sleep(RESTART_S)


def uses_gevent() -> bool:
    """Return whether gevent has replaced threads with greenlets."""
    monkey = sys.modules.get("gevent.monkey")
    return monkey is not None and bool(monkey.is_module_patched("threading"))


def refuse_eventlet() -> None:
    """Raise RuntimeError if eventlet has replaced threads with greenlets.

    Real threads are no remedy there: unlike gevent's events and locks, eventlet's do not work
    across threads, and it also replaces the locks of other modules, such as ``logging``.
    """
    patcher = sys.modules.get("eventlet.patcher")
    if patcher is not None and patcher.is_monkey_patched("thread"):
        raise RuntimeError(
            "the Raft Cache client does not work with eventlet's green threads, so nothing was"
            " sent: use gevent or real threads, or a Redis client with the Redis gateway"
        )


class _GreenSignal:
    """An event from a thread to a greenlet. Other greenlets run while it waits."""

    def __init__(self) -> None:
        self._event = import_module("gevent.event").Event()
        self._watcher = import_module("gevent").get_hub().loop.async_()
        self._watcher.start(self._on_given)

    def wait(self, seconds: float = -1) -> bool:
        return bool(self._event.wait(None if seconds < 0 else seconds))

    def give(self) -> None:
        self._watcher.send()

    def _on_given(self) -> None:
        self._event.set()
        self._watcher.stop()
        self._watcher.close()
