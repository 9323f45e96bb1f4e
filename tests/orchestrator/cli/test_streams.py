"""The command line when a stream leads nowhere, and when Ctrl-C comes at a bad moment."""

import os
import select
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.paths import ROOT
from tests.support.waiting import wait_until

pytestmark = pytest.mark.processes

BROKEN_PIPE = 141


def run(
    words: str, redirections: str = "", *, unbuffered: str = "", **settings: object
) -> "subprocess.Popen[str]":
    script = f'"{sys.executable}" -m orchestrator.cli {words} {redirections}'
    # The launcher's -I does not heed it either.
    environment = {**os.environ, "PYTHONUNBUFFERED": unbuffered}
    return subprocess.Popen(  # type: ignore[call-overload, no-any-return] # settings are Popen's
        ["sh", "-c", script], cwd=ROOT, env=environment, text=True, **settings
    )


@pytest.mark.parametrize("words", ["--help", "up --help", "check", "check --json"])
@pytest.mark.parametrize("both", [False, True], ids=["stdout", "stdout and stderr"])
def test_broken_pipe_exits_silently(words: str, *, both: bool) -> None:
    """`bin/cluster … | head -1`: the exit code that a shell gives to SIGPIPE, and silence."""
    read_end, write_end = os.pipe()
    os.close(read_end)

    process = run(words, stdout=write_end, stderr=write_end if both else subprocess.PIPE)
    os.close(write_end)
    _, err = process.communicate(timeout=60)

    assert process.returncode == BROKEN_PIPE
    assert not err


SWALLOWED = """
import signal, sys, time, weakref
import orchestrator.cli, orchestrator.cli.dispatch

class Lock: pass

def verb(_arguments):
    lock = Lock()
    watch = weakref.ref(lock, lambda _: signal.raise_signal(signal.SIGINT))
    del lock
    time.sleep(60)
    return 0

orchestrator.cli.dispatch.run = verb
sys.exit(orchestrator.cli.main([]))
"""


def test_a_ctrl_c_that_falls_into_a_callback_is_not_lost() -> None:
    """Each import has such callbacks; Python complained there, and the verb went on."""
    done = subprocess.run(
        [sys.executable, "-c", SWALLOWED],
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=False,
        timeout=50,
    )

    assert (done.returncode, done.stdout, done.stderr) == (130, "", "\n")


def test_broken_pipe_on_an_error_message_exits_141() -> None:
    read_end, write_end = os.pipe()
    os.close(read_end)

    process = run("frobnicate", stdout=write_end, stderr=write_end)
    os.close(write_end)

    assert process.wait(timeout=60) == BROKEN_PIPE


def test_unwritable_output_is_reported_and_exits_74() -> None:
    """A script that keeps the output in a file on a full disk must hear of it."""
    if not Path("/dev/full").exists():
        pytest.skip("no /dev/full here")
    process = run("check", ">/dev/full", stderr=subprocess.PIPE)
    _, err = process.communicate(timeout=60)

    assert process.returncode == 74
    assert err == (
        "the command ended with exit code 0, but its output could not be written: "
        "No space left on device\n"
    )


@pytest.mark.parametrize("unbuffered", ["", "1"])
@pytest.mark.parametrize("words", ["schema", "check --json"])
def test_write_failure_during_a_command_is_reported_once(words: str, unbuffered: str) -> None:
    """Where Python does not buffer it, or it is longer than the buffer."""
    if not Path("/dev/full").exists():
        pytest.skip("no /dev/full here")
    process = run(f"{words} >/dev/full", unbuffered=unbuffered, stderr=subprocess.PIPE)
    _, err = process.communicate(timeout=60)

    assert process.returncode == 74
    assert err.endswith("its output could not be written: No space left on device\n")
    assert err.count("\n") == 1


WORKS = """
import sys
import orchestrator.cli, orchestrator.cli.dispatch
from orchestrator.cli.console import Console

def verb(_arguments):
    console = Console("scale", as_json=False)
    console.note("half done")
    console.say_now("a line of a log")
    console.note("still at work")
    open(sys.argv[1], "w").write("done")
    return 3

orchestrator.cli.dispatch.run = verb
sys.exit(orchestrator.cli.main([]))
"""


@pytest.mark.parametrize("full", ["2>/dev/full", ">/dev/full 2>&1", "2>&1 >/dev/null | true"])
def test_command_completes_although_its_output_is_unwritable(full: str, tmp_path: Path) -> None:
    """As when a job of cron changes the cluster, and its log is on a full disk."""
    if not Path("/dev/full").exists():
        pytest.skip("no /dev/full here")
    script = f'"{sys.executable}" -c "$1" "$2" {full}'
    subprocess.run(["sh", "-c", script, "sh", WORKS, tmp_path / "file"], cwd=ROOT, check=False)

    assert (tmp_path / "file").read_text() == "done"


@pytest.mark.parametrize(
    ("words", "full", "code"),
    [("check", ">/dev/full 2>&1", 74), ("frobnicate", "2>/dev/full", 64)],
)
def test_exit_codes_are_the_same_when_stderr_is_full(words: str, full: str, code: int) -> None:
    if not Path("/dev/full").exists():
        pytest.skip("no /dev/full here")
    assert run(words, full).wait(timeout=60) == code


@pytest.mark.parametrize("closed", ["<&-", ">&-", "2>&-", "<&- >&- 2>&-"])
def test_closed_standard_streams_do_not_change_exit_codes(closed: str) -> None:
    """As daemons leave them; a socket that got their number would get our words."""
    assert run("check", closed, stdout=subprocess.DEVNULL).wait(timeout=60) == 0
    assert run("frobnicate", closed, stderr=subprocess.DEVNULL).wait(timeout=60) == 64


def test_set_from_closed_stdin_is_refused() -> None:
    """A script whose standard input is closed by mistake would store an empty value."""
    process = run("set greeting -", "<&-", stderr=subprocess.PIPE)
    _, err = process.communicate(timeout=60)

    assert process.returncode == 64
    assert "standard input, which is closed; nothing was written" in err


MUCH = """
import sys
import orchestrator.cli, orchestrator.cli.dispatch

def verb(_arguments):
    sys.stderr.write("e" * 200_000 + "\\n")
    sys.stdout.write("o" * 200_000)
    return 0

orchestrator.cli.dispatch.run = verb
sys.exit(orchestrator.cli.main())
"""


@pytest.mark.parametrize("unbuffered", ["", "1"])
def test_output_to_a_full_nonblocking_pipe_is_not_lost(unbuffered: str) -> None:
    """As Node.js leaves the pipes that its children inherit."""
    read_end, write_end = os.pipe()
    os.set_blocking(write_end, False)
    room = select.poll()
    room.register(write_end, select.POLLOUT)
    with subprocess.Popen(
        [sys.executable, "-c", MUCH],
        cwd=ROOT,
        env={**os.environ, "PYTHONUNBUFFERED": unbuffered},
        stdout=write_end,
        stderr=write_end,
    ) as process:
        wait_until(lambda: not room.poll(0) or process.poll() is not None, "the pipe is full")
        os.close(write_end)
        with os.fdopen(read_end, "rb") as file:
            got = file.read()

    assert process.returncode == 0
    assert got == b"e" * 200_000 + b"\n" + b"o" * 200_000


SAYS = """
import sys
import orchestrator.cli, orchestrator.cli.dispatch

orchestrator.cli.dispatch.run = lambda _arguments: print("k\u00fcrbis") or 0
sys.exit(orchestrator.cli.main([]))
"""


@pytest.mark.parametrize(
    ("encoding", "told"), [("ascii", b"k\\xfcrbis\n"), ("utf-8", "k\u00fcrbis\n".encode())]
)
def test_unencodable_character_is_escaped(encoding: str, told: bytes) -> None:
    """`keys` under an old locale was a defect of ours, with exit code 70."""
    done = subprocess.run(
        [sys.executable, "-c", SAYS],
        cwd=ROOT,
        env={**os.environ, "PYTHONIOENCODING": encoding},
        capture_output=True,
        check=False,
    )

    assert (done.returncode, done.stdout, done.stderr) == (0, told, b"")
