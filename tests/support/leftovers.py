"""Runs a command, and then removes the processes, namespaces and mounts that it has left.

``bin/test`` runs pytest in this way. Ctrl-C can interrupt a fixture in the middle of its setup or
teardown, and it does not reach clusters, which have sessions of their own.
"""

import json
import os
import signal
import subprocess
import sys
import tempfile
from contextlib import suppress
from pathlib import Path

import psutil

from raftcache.common.system.orphans import adopt_orphans

GRACE_SECONDS = 15
"""The time that an interrupted command has to end by itself."""

_CLEANUPS_VARIABLE = "RAFTCACHE_TEST_CLEANUPS"


def clean_up_after_the_run(*command):
    """Register a command for the end of the test run, in case a fixture has not cleaned up."""
    if path := os.environ.get(_CLEANUPS_VARIABLE):
        with Path(path).open("a") as file:
            print(json.dumps(list(map(str, command))), file=file)


def main(command):
    """Return the exit code of the command, as a shell reports it."""
    adopt_orphans()  # Daemons remain descendants.
    signal.signal(signal.SIGALRM, lambda _number, _frame: _kill_descendants())
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(number) is not signal.SIG_IGN:
            signal.signal(number, lambda _number, _frame: signal.alarm(GRACE_SECONDS))
    with tempfile.NamedTemporaryFile("r", prefix="raftcache-cleanups-") as cleanups:
        environment = {**os.environ, _CLEANUPS_VARIABLE: cleanups.name}
        code = _wait_for(os.posix_spawn(command[0], command, environment))
        signal.signal(signal.SIGALRM, signal.SIG_IGN)
        signal.signal(signal.SIGINT, signal.SIG_IGN)
        while _kill_descendants():
            os.wait()
        for line in reversed(dict.fromkeys(cleanups)):
            subprocess.run(json.loads(line), check=False, capture_output=True)
    return code if code >= 0 else 128 - code


def _wait_for(child):
    """Return the exit code of a child, and reap adopted processes in the meantime."""
    while True:
        pid, status = os.wait()
        if pid == child:
            return os.waitstatus_to_exitcode(status)


def _kill_descendants():
    """Return whether there were any descendants."""
    descendants = psutil.Process().children(recursive=True)
    for process in descendants:
        with suppress(psutil.NoSuchProcess):
            process.kill()
    return bool(descendants)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
