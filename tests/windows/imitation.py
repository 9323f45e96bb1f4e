"""Runs the checks of the clients in a Python that lacks the names that Windows lacks."""

import asyncio
import importlib
import mmap
import os
import select
import socket
import sys
import sysconfig
import time

from freezegun import freeze_time

MISSING_MODULES = ("fcntl", "grp", "pwd", "resource", "termios")
MISSING_NAMES = {
    mmap: ("MAP_PRIVATE",),
    os: ("fork", "geteuid", "register_at_fork", "sysconf", "uname"),
    select: ("poll", "POLLIN"),
    socket: ("TCP_INFO",),
    time: ("clock_gettime", "CLOCK_BOOTTIME", "CLOCK_MONOTONIC"),
}


class LoopWithoutReaders(asyncio.SelectorEventLoop):
    """Like the default event loop of Windows."""

    add_reader = asyncio.AbstractEventLoop.add_reader
    remove_reader = asyncio.AbstractEventLoop.remove_reader


def imitate_windows():
    for library in ("concurrent.futures.thread", "msgspec", "pytest", "zmq"):
        importlib.import_module(library)  # These are built for the real system.
    sysconfig.get_config_vars()
    for module, names in MISSING_NAMES.items():
        for name in names:
            vars(module).pop(name, None)
    sys.modules.update(dict.fromkeys(MISSING_MODULES))
    asyncio.new_event_loop = LoopWithoutReaders
    sys.platform = "win32"


def main():
    with freeze_time("2001-01-01"):
        imitate_windows()
        clock = importlib.import_module("raftcache.common.system.clocks").monotonic_s
        before = clock()
        time.sleep(0.001)
        assert clock() > before
    importlib.import_module("tests.windows.check").check_clients()
    assert "psutil" not in sys.modules
    for plugin in ("orchestrator.fixtures", "orchestrator.testing"):
        importlib.import_module(plugin)
    return importlib.import_module("orchestrator.cli").main(["up"])


if __name__ == "__main__":
    sys.exit(main())
