"""A command that is interrupted by a signal reports which work is unfinished."""

import signal
import subprocess
import sys
from pathlib import Path

import pytest

from orchestrator.cli import dispatch, main
from orchestrator.cli.interruptions import ADVICE
from orchestrator.cli.registry import LISTED
from tests.support.waiting import BOUND_S

CHANGE_NOTHING = {
    *("status", "top", "logs", "wait", "ps", "env", "get", "ttl", "keys", "watch", "check"),
    *("schema", "completion", "credentials list", "inspect", "events", "faults"),
}
CLEAN_UP = {"lock", "node", "gateway", "demo", "run", "chaos", "simulate", "bench"}
LINES = [
    *("up", "up --wipe", "down", "down --wipe", "start", "restart", "restart --rolling", "resume"),
    *("kill n1", "kill n1 --for 1s", "stop n1", "pause n1", "partition n1|n2", "isolate n1"),
    *("link n1 n2", "heal", "add", "remove n1", "replace n1", "scale 5", "transfer", "recover"),
    *("add --endpoints 127.0.0.1:1", "snapshot save f", "snapshot restore f --wipe", "export"),
    *("import", "set k v", "incr k", "append k v", "copy k t", "expire k 1s", "delete k"),
    *("delete --prefix p", "queue q retry", "init", "render compose", "disk n1 --full"),
    "credentials create d --nodes n1",
    *("credentials add d n", "credentials replace d n", "credentials revoke d n"),
]
SIGNALLED = """
import signal, sys
from orchestrator.cli import dispatch, main
number = int(sys.argv[1])
signal.signal(number, signal.Handlers[sys.argv[2]])
dispatch._run = lambda *_: signal.raise_signal(number)
sys.exit(main(["down"]))
"""


@pytest.fixture
def interrupted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def interrupt(*_: object) -> None:
        interruption = KeyboardInterrupt()
        interruption.add_note("a detail")
        raise interruption

    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(dispatch, "_run", interrupt)


@pytest.mark.completeness
def test_every_command_that_changes_something_has_advice() -> None:
    assert set(ADVICE) == set(LISTED) - CHANGE_NOTHING - CLEAN_UP
    assert all(any(f"{line} ".startswith(f"{verb} ") for line in LINES) for verb in ADVICE)


@pytest.mark.usefixtures("interrupted")
@pytest.mark.parametrize("line", LINES)
def test_an_interrupted_command_says_what_is_left_and_what_to_run(line: str, capsys) -> None:
    assert main(line.split()) == 130

    out, err = capsys.readouterr()
    left, detail, remedy, *_ = err.strip().splitlines()
    assert (out, detail) == ("", "  a detail")
    assert left.startswith("interrupted: ")
    assert "the same command" in remedy or "   " in remedy


@pytest.mark.usefixtures("interrupted")
@pytest.mark.parametrize("line", ["status", "up --dry-run", "snapshot inspect f"])
def test_a_command_that_changes_nothing_is_silent(line: str, capsys) -> None:
    assert main(line.split()) == 130
    assert capsys.readouterr().err == "\n"


@pytest.mark.processes
@pytest.mark.parametrize(
    ("number", "handler", "code"),
    [
        (signal.SIGINT, "SIG_DFL", 130),
        (signal.SIGTERM, "SIG_DFL", -signal.SIGTERM),
        (signal.SIGHUP, "SIG_DFL", -signal.SIGHUP),
        (signal.SIGHUP, "SIG_IGN", 0),
    ],
)
def test_signals_keep_their_exit_codes(number: int, handler: str, code: int) -> None:
    command = [sys.executable, "-c", SIGNALLED, str(int(number)), handler]

    done = subprocess.run(command, capture_output=True, text=True, timeout=BOUND_S, check=False)

    assert done.returncode == code, done.stderr
    assert ("interrupted: processes of the cluster may still run" in done.stderr) == bool(code)
