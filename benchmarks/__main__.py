"""The entry point of ``benchmarks/run``."""

import os
import signal
import sys
from types import FrameType
from typing import Final

from .cli import main

_PID: Final = os.getpid()


def _exit(number: int, _frame: FrameType | None) -> None:
    """Leave all ``with`` blocks, which stop the servers and workers."""
    if os.getpid() != _PID:  # A forked child must not clean up for its parent.
        os._exit(128 + number)
    signal.signal(number, lambda *_: None)  # A repeated signal must not interrupt the clean-up.
    sys.exit(128 + number)


if __name__ == "__main__":
    for ending in (signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(ending) is signal.SIG_DFL:
            signal.signal(ending, _exit)
    sys.exit(main(sys.argv[1:]))
