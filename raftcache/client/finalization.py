"""What is left of threads while the interpreter shuts down.

After the exit handlers, Python freezes all daemon threads, wherever they are. Only then does it run
the remaining destructors and close unfinished generators, which may use a client. Those must not
wait for another thread, nor for a lock that it may hold.
"""

from contextlib import AbstractContextManager, nullcontext
from sys import is_finalizing


def require_threads() -> None:
    """Raise RuntimeError if no other thread can run any more."""
    if is_finalizing():
        raise RuntimeError(
            "this call needs a thread of the client, which Python has stopped because the program"
            " is exiting: make the call earlier, for example with `atexit`"
        )


def unless_finalizing(lock: AbstractContextManager[object]) -> AbstractContextManager[object]:
    """Return ``lock``, or a substitute if no other thread can run any more."""
    return nullcontext() if is_finalizing() else lock
