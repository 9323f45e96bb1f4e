"""``python -m raftcache.standalone SETTINGS.json``: see ``main``."""

import os
import signal
import sys

from raftcache.common.process.imports import permanent_imports
from raftcache.common.process.signals import unblock_signals

if __name__ == "__main__":
    # Until the node has handlers of its own, a signal ends it at once: its directory is always
    # consistent. As process 1 of a container it would otherwise ignore signals.
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: os._exit(0))
    unblock_signals()
    with permanent_imports():
        from .main import main

    sys.exit(main(sys.argv[1:]))
