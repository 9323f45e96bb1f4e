"""Runs a module and counts its work: ``counted_process.py FOLDER NAME MODULE [ARGUMENTS]``.

Only the clock and the functions that wait are replaced, so any version can be counted unchanged.
The process shares a ``Control`` and its ``Counts`` with the benchmark, through files in FOLDER.

Bytecodes of this folder are not counted. Bytecodes of the standard library are counted, so the
replacements call only functions that are written in C.
"""

import ctypes
import math
import mmap
import os
import queue
import runpy
import select
import selectors
import sys
import threading
import time
from collections.abc import Callable
from functools import partial
from importlib import import_module
from pathlib import Path
from types import FrameType
from typing import Any, Final, Self

NEVER_NS: Final = 2**63 - 1
THREADS: Final = ("worker", "loop")
"""The kinds of threads that wait for permits: at a queue, and at sockets."""
_WORKER, _LOOP = range(len(THREADS))
_CHECK_SECONDS: Final = 0.5
"""How often a waiting process checks whether the clock runs again."""
_STEP_CHECK_SECONDS: Final = 0.01
"""How often while bytecodes are counted, because the clock may then advance in steps."""
_PR_SET_PTRACER: Final = 0x59616D61
_OWN_FILES: Final = str(Path(__file__).parent)
_real_ns: Final = time.monotonic_ns


class _Shared(ctypes.Structure):
    @classmethod
    def at(cls, path: Path) -> Self:
        """Map a file into memory. A new one is full of zeros."""
        with path.open("a+b") as file:
            file.truncate(ctypes.sizeof(cls))
            return cls.from_buffer(mmap.mmap(file.fileno(), 0))


class Control(_Shared):
    """What the benchmark tells all processes: when their clock stops, and whether to count."""

    _fields_ = (
        ("pid", ctypes.c_int64),
        ("stop_ns", ctypes.c_int64),
        ("is_counting", ctypes.c_bool),
    )


class Counts(_Shared):
    """What a process has done, and how many threads of each kind have input and await a permit.

    ``due_ns`` is the time at which the latest wait of its main thread ends without input.
    """

    _fields_ = (
        ("pid", ctypes.c_int64),
        ("bytecodes", ctypes.c_int64),
        ("iterations", ctypes.c_int64),
        ("due_ns", ctypes.c_int64),
        ("ready", ctypes.c_int64 * len(THREADS)),
    )


class Probe:
    """The clock, the waiting and the counting of this process."""

    def __init__(self, folder: Path, name: str) -> None:
        self._control = Control.at(folder / "control")
        self._counts = Counts.at(folder / f"{name}.counts")
        self._counts.pid = os.getpid()
        self._permits = [_open_pipe(folder / f"{name}.{kind}") for kind in THREADS]
        # Where only ancestors may trace a process, this admits the strace of the benchmark.
        ctypes.CDLL(None).prctl(_PR_SET_PTRACER, ctypes.c_ulong(self._control.pid), 0, 0, 0)

    def now_ns(self) -> int:
        """Return the time. Every thread calls this, so it also starts and stops the counting."""
        is_counting = self._control.is_counting
        if is_counting != (sys.gettrace() is not None):
            frame: FrameType | None = sys._getframe()  # noqa: SLF001 - `inspect` would be counted
            while frame is not None:
                self._on_call(frame)
                # Python 3.12 crashes if a frame has this flag in a thread that is not traced.
                frame.f_trace_opcodes &= is_counting
                frame = frame.f_back
            sys.settrace(self._on_call if is_counting else None)
        return int(min(_real_ns(), self._control.stop_ns))

    def poll(self, poll: Callable[[float], Any], seconds: float | None) -> Any:
        """Wait for the input of an event loop. ``poll`` waits at most this many real seconds."""
        found = self._wait(poll, seconds)
        if not self._control.is_counting:
            return found
        self._await_permit(_LOOP)
        self._counts.iterations += 1
        return poll(0)

    def take(self, get: Callable[[float], Any], seconds: float | None) -> Any:
        """Wait for the work that another thread hands over."""
        found = self._wait(get, seconds)
        if self._control.is_counting:
            self._await_permit(_WORKER)
        return found

    def _wait(self, poll: Callable[[float], Any], seconds: float | None) -> Any:
        """Wait for a result, or until this many seconds have passed on the clock that may stop."""
        until_ns = NEVER_NS if seconds is None or seconds < 0 else self.now_ns() + seconds * 1e9
        is_main = threading.get_native_id() == self._counts.pid
        if is_main:
            self._counts.due_ns = math.ceil(until_ns)
        while True:
            most = _STEP_CHECK_SECONDS if is_main and self._control.is_counting else _CHECK_SECONDS
            left = max(0, until_ns - self.now_ns()) / 1e9
            is_stopped = _real_ns() >= self._control.stop_ns
            found = poll(most if left and is_stopped else min(left, most))
            if self.now_ns() >= until_ns or found:
                return found
            if is_stopped and not os.access(f"/proc/{self._control.pid}", os.F_OK):
                self._control.stop_ns = NEVER_NS  # The benchmark was killed.

    def _await_permit(self, thread: int) -> None:
        self._counts.ready[thread] += 1
        os.read(self._permits[thread], 1)
        self._counts.ready[thread] -= 1

    def _on_call(self, frame: FrameType, _event: str = "", _argument: object = None) -> Any:
        if frame.f_code.co_filename.startswith(_OWN_FILES):
            return None
        frame.f_trace = self._on_event
        frame.f_trace_lines = False
        frame.f_trace_opcodes = True
        return self._on_event

    def _on_event(self, frame: FrameType, event: str, _argument: object) -> Any:
        if event == "opcode":
            self._counts.bytecodes += 1
        elif event == "return":
            frame.f_trace_opcodes = False  # A generator may be resumed after the counting.
            if "send" in frame.f_code.co_name:
                _await_other_threads()
        return self._on_event


def _open_pipe(path: Path) -> int:
    """Create a named pipe. Reading it waits only while the benchmark has it open."""
    os.mkfifo(path)
    descriptor = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
    os.set_blocking(descriptor, True)
    return descriptor


def _await_other_threads() -> None:
    """Let libzmq's thread finish a send. Whether it then wakes the loop would be a race."""
    for thread in os.listdir("/proc/self/task"):  # noqa: PTH208 - pathlib is slow
        while int(thread) != threading.get_native_id() and _is_running(thread):
            os.sched_yield()


def _is_running(thread: str) -> bool:
    try:
        with open(f"/proc/self/task/{thread}/stat", "rb", 0) as file:  # noqa: PTH123 - likewise
            return b") R " in file.read(64)
    except (FileNotFoundError, ProcessLookupError):
        return False


def _poll_ms(probe: Probe, poll: Callable[[int], Any], timeout: float | None = None) -> Any:
    return probe.poll(lambda seconds: poll(math.ceil(seconds * 1e3)), timeout and timeout / 1e3)


class _Poll:
    """Takes the place of ``select.poll``."""

    def __init__(self, probe: Probe, new: Callable[[], Any]) -> None:
        self._probe = probe
        self._real = new()

    def __getattr__(self, name: str) -> Any:
        return getattr(self._real, name)

    def poll(self, timeout: float | None = None) -> Any:
        return _poll_ms(self._probe, self._real.poll, timeout)


class _Epoll(_Poll):
    def poll(self, timeout: float | None = None, maxevents: int = -1) -> Any:
        return self._probe.poll(lambda seconds: self._real.poll(seconds, maxevents), timeout)


class _Queue(queue.SimpleQueue[Any]):
    probe: Probe

    def get(self, block: bool = True, timeout: float | None = None) -> Any:  # noqa: FBT001, FBT002 - as in the base class
        if found := self.probe.take(self._get, timeout if block else 0):
            return found[0]
        raise queue.Empty

    def _get(self, seconds: float) -> list[Any]:
        try:
            return [super().get(timeout=seconds)]
        except queue.Empty:
            return []


def install(probe: Probe) -> None:
    """Replace the clock, and the functions in which event loops and threads wait."""
    zmq_polling: Any = import_module("zmq.sugar.poll")
    zmq_poll = zmq_polling.zmq_poll
    _Queue.probe = probe

    def poll_sockets(sockets: object, timeout: float = -1) -> Any:
        return _poll_ms(probe, partial(zmq_poll, sockets), timeout)

    for owner, name, replacement in (
        (time, "monotonic_ns", probe.now_ns),
        (time, "monotonic", lambda: probe.now_ns() / 1e9),
        (time, "clock_gettime", lambda _clock: probe.now_ns() / 1e9),  # the client's
        (select, "poll", partial(_Poll, probe, select.poll)),
        (selectors.EpollSelector, "_selector_cls", lambda _: _Epoll(probe, select.epoll)),
        (zmq_polling, "zmq_poll", poll_sockets),
        (queue, "SimpleQueue", _Queue),
        (import_module("_queue"), "SimpleQueue", _Queue),
    ):
        setattr(owner, name, replacement)


if __name__ == "__main__":
    _, folder, name, *sys.argv = sys.argv
    sys._getframe().f_trace_opcodes = True  # noqa: SLF001 - Python 3.12 needs it before `settrace`
    install(Probe(Path(folder), name))
    runpy.run_module(sys.argv[0], run_name="__main__", alter_sys=True)
