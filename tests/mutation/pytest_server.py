"""Runs pytest with one planted bug after the other, each time in a new fork of one process.

Importing pytest and the product takes longer than most tests, so the server does it only once.
Requests and replies are lines of JSON on its standard input and output.
"""

import gc
import importlib
import json
import multiprocessing
import os
import re
import signal
import subprocess
import sys
import tempfile
from typing import IO, Self

import pytest

from tests.support.paths import ROOT

from .bug import Bug, Planted
from .catalogue import bug_named

TEST_SECONDS_MAX = 300.0
"""Time after which the tests count as endless."""

_FAILED = re.compile(r"^(?:FAILED|ERROR) (\S+?)(?:\[.*)?(?: - .*)?$", re.MULTILINE)
_REPEATABLE = {"RAFTCACHE_TEST_EFFORT": "usual", "PYTHONHASHSEED": "0"}
_PRELOADED = ("hypothesis.strategies", "raftcache.gateway.app")
_OPTIONS = (
    *("--disable-plugin-autoload", "-p", "timeout", "-p", "_hypothesis_pytestplugin"),
    *("-p", "no:cacheprovider", "--color=no", "--no-header", "--tb=no", "-q", "-x"),
)


class PytestServer:
    """Starts the server with the first request, and ends it at the end of a ``with`` block."""

    def __init__(self) -> None:
        self._process: subprocess.Popen[str] | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._stop()

    def run_tests(self, bug: Bug, *arguments: str) -> str:
        """Run pytest with a bug planted; return the first test that fails, or an empty string."""
        self._process = self._process or subprocess.Popen(
            [sys.executable, "-m", __name__],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            env=os.environ | _REPEATABLE,
            cwd=ROOT,
            process_group=0,
        )
        try:
            print(json.dumps([bug.name, *arguments]), file=self._process.stdin, flush=True)
            return json.loads(self._process.stdout.readline())
        except BaseException:
            self._stop()  # Otherwise the next request would get this reply.
            raise

    def _stop(self) -> None:
        if self._process is not None:
            with self._process as process:
                self._process = None
                os.killpg(process.pid, signal.SIGKILL)


def _serve() -> None:
    for module in _PRELOADED:
        importlib.import_module(module)
    gc.freeze()
    for line in sys.stdin:
        sys.stdout.write(json.dumps(_first_failure(*json.loads(line))) + "\n")
        sys.stdout.flush()


def _first_failure(name: str, *arguments: str) -> str:
    with tempfile.TemporaryFile("w+", errors="replace") as output:
        context = multiprocessing.get_context("fork")
        child = context.Process(target=_run_pytest, args=(name, arguments, output))
        child.start()
        child.join(TEST_SECONDS_MAX)
        if child.is_alive():
            child.kill()
            return "the tests do not end"
        output.seek(0)
        if failed := _FAILED.search(output.read()):
            return failed[1].removeprefix("tests/")
    return "" if child.exitcode == 0 else "the tests do not start"


def _run_pytest(name: str, arguments: tuple[str, ...], output: IO[str]) -> None:
    for stream in (sys.stdout, sys.stderr):
        os.dup2(output.fileno(), stream.fileno())
    Planted(bug_named(name))
    sys.exit(pytest.main([*_OPTIONS, *arguments]))


if __name__ == "__main__":
    _serve()
