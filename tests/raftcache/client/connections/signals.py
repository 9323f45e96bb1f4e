"""Signal handlers that run at a chosen moment of a call."""

import dis
import itertools
import os
import signal
import sys
import threading
from contextlib import contextmanager
from pathlib import Path

import raftcache.client
from raftcache.client import RequestError

_FOLDER = str(Path(raftcache.client.__file__).parent)
# No signal handler runs at these instructions, with which `try:` begins and `except:` begins and
# ends. An exception there would miss the handlers around it, or leave the one being handled active.
_WITHOUT_SIGNALS = {dis.opmap[name] for name in ("NOP", "PUSH_EXC_INFO", "POP_EXCEPT")}


class Ctrl(BaseException):
    """An exception from a signal handler, like ``KeyboardInterrupt``."""


class Interruption:
    """Raises ``Ctrl`` in this thread at the ``number``-th line that the client executes.

    With ``within``, only lines count whose "path:function" contains one of these strings. A
    ``handler`` is called instead of raising, like a signal handler that returns.
    """

    def __init__(self, number, *within, handler=None):
        self.number = number
        self.happened, self.place = False, ""
        self._left, self._within, self._handler = number, within, handler

    def __enter__(self):
        self._before = sys.gettrace()
        # Python 3.11 may call the trace function once more after a destructor has removed it. If
        # it were freed by then, an arbitrary error would hit asyncio, and a task would never wake.
        self._tracer = self._trace
        sys.settrace(self._tracer)
        return self

    def __exit__(self, _kind, error, _traceback):
        sys.settrace(self._before)
        # A call that was interrupted in another task or callback gets an error instead of `Ctrl`.
        is_expected = isinstance(error, Ctrl | RequestError | ValueError)
        return self.happened and self._handler is None and is_expected

    def _trace(self, frame, event, _argument):
        if self.happened:
            return None
        if event == "call":
            code = frame.f_code
            if not code.co_filename.startswith(_FOLDER):
                return None
            place = f"{code.co_filename.removeprefix(_FOLDER)}:{code.co_name}"
            if self._within and not any(part in place for part in self._within):
                return None
        instruction = frame.f_code.co_code[frame.f_lasti]
        if event == "call" or (event == "line" and instruction not in _WITHOUT_SIGNALS):
            if self._left == 0:
                sys.settrace(None)
                self.happened = True
                self.place = f"{frame.f_code.co_filename}:{frame.f_lineno}"
                if self._handler is None:
                    raise Ctrl
                self._handler()
                return None
            self._left -= 1
        return self._tracer


def interruptions(*within, handler=None):
    """Yield an ``Interruption`` for one line after the other, until the call ends before it."""
    for number in itertools.count():
        yield (interruption := Interruption(number, *within, handler=handler))
        assert sys.exception() is None, f"still handled after {interruption.place}"
        if not interruption.happened:
            assert number > 2, "the call was hardly interrupted"
            return


@contextmanager
def on_signal(handler):
    """Install a signal handler, and return a function that sends the signal once."""
    before = signal.signal(signal.SIGUSR1, lambda *_: handler())
    is_sent = threading.Event()

    def send() -> None:
        if not is_sent.is_set():
            is_sent.set()
            os.kill(os.getpid(), signal.SIGUSR1)

    try:
        yield send
    finally:
        signal.signal(signal.SIGUSR1, before)
