"""The threads of a node share one arena of malloc."""

import os
import subprocess
import sys

import pytest

from tests.support.paths import ROOT
from tests.support.skips import needs_linux

PROGRAM = """
import ctypes, threading
from raftcache.common.system.malloc import use_one_arena

use_one_arena()
thread = threading.Thread(target=bytes, args=[10_000])
thread.start()
thread.join()
ctypes.CDLL(None).malloc_stats()
"""


@needs_linux
@pytest.mark.processes
@pytest.mark.parametrize(("setting", "arenas"), [({}, 1), ({"MALLOC_ARENA_MAX": "2"}, 2)])
def test_threads_share_one_arena_unless_the_user_chooses_more(setting, arenas):
    others = {name: value for name, value in os.environ.items() if name != "MALLOC_ARENA_MAX"}

    result = subprocess.run(
        [sys.executable, "-c", PROGRAM],
        cwd=ROOT,
        env=others | setting,
        capture_output=True,
        text=True,
        check=True,
    )

    assert result.stderr.count("Arena ") == arenas
