"""Runs parts of a test in a forked process."""

import ctypes
import faulthandler
import os
import select
import signal
import sys
import sysconfig
import threading
import time
import traceback
import warnings


def fork_in_c() -> int:
    """Fork without the functions of ``os.register_at_fork``.

    Nothing repairs the interpreter's own lock in the child, so the child hangs if another thread
    was waiting for it. Then this forks again.
    """
    assert not sysconfig.get_config_var("Py_GIL_DISABLED"), "this Python needs its fork handlers"
    fork = ctypes.PyDLL(None).fork
    for _ in range(20):
        time.sleep(0.005)
        ready, is_ready = os.pipe()
        child = fork()
        if child == 0:
            signal.signal(signal.SIGALRM, signal.SIG_DFL)
            signal.alarm(2)
            _compete_for_the_interpreter()
            signal.alarm(0)
            os.write(is_ready, b"!")
        os.close(is_ready)
        is_usable = child == 0 or (select.select([ready], [], [], 3)[0] and os.read(ready, 1))
        os.close(ready)
        if is_usable:
            return child
        os.kill(child, signal.SIGKILL)
        os.waitpid(child, 0)
    raise AssertionError("every child hung after the fork")


def _compete_for_the_interpreter():
    """Pass the interpreter's lock back and forth between threads that really wait for it.

    A thread of the parent stays registered as a waiter. That blocks the lock only when it is
    released while a thread of the child waits too.
    """
    turns = []

    def take_turns(name):
        while len(turns) < 6:
            if turns[-1:] != [name]:
                turns.append(name)

    thread = threading.Thread(target=take_turns, args=("other",))
    thread.start()
    take_turns("main")
    thread.join()


def in_child(fork, work):
    """Run a function in a forked process, and assert that it succeeds without a warning."""
    child = fork()
    if child == 0:
        # The inherited handler of pytest-timeout could not end a child that hangs in C code.
        signal.signal(signal.SIGALRM, signal.SIG_DFL)
        faulthandler.register(signal.SIGALRM, sys.__stderr__, chain=True)
        signal.alarm(60)
        try:
            with warnings.catch_warnings():
                warnings.simplefilter("error")
                work()
        except BaseException:  # noqa: BLE001 - it must not run the rest of the tests
            traceback.print_exc()
            os._exit(1)
        os._exit(0)
    _, status = os.waitpid(child, 0)
    assert os.waitstatus_to_exitcode(status) == 0
