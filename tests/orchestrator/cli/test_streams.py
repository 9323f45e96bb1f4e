"""The command line with closed, full or broken streams, and with an early Ctrl-C."""

import os
import select
import subprocess
import sys
import textwrap
from pathlib import Path

import pytest

from tests.support.paths import ROOT
from tests.support.skips import needs_linux
from tests.support.waiting import wait_until

pytestmark = pytest.mark.processes

BROKEN_PIPE = 141


def run(
    words: str, redirections: str = "", *, unbuffered: str = "", **settings: object
) -> "subprocess.Popen[str]":
    script = f'"{sys.executable}" -m orchestrator.cli {words} {redirections}'
    # The launcher ignores this variable, because of -I.
    environment = {**os.environ, "PYTHONUNBUFFERED": unbuffered}
    return subprocess.Popen(["sh", "-c", script], cwd=ROOT, env=environment, text=True, **settings)


def with_command(body: str) -> str:
    """Return a program that runs the command line with this code in place of any command."""
    return f"""
import signal, sys, time, weakref
import orchestrator.cli, orchestrator.cli.dispatch
from orchestrator.cli.console import Console

def command(_arguments):{textwrap.indent(body, "    ")}
orchestrator.cli.dispatch.run = command
sys.exit(orchestrator.cli.main())
"""


@pytest.mark.parametrize(
    ("words", "both"),
    [("--help", False), ("up --help", True), ("check", False), ("frobnicate", True)],
)
def test_broken_pipe_exits_silently(words: str, *, both: bool) -> None:
    read_end, write_end = os.pipe()
    os.close(read_end)

    process = run(words, stdout=write_end, stderr=write_end if both else subprocess.PIPE)
    os.close(write_end)
    _, err = process.communicate(timeout=60)

    assert process.returncode == BROKEN_PIPE
    assert not err


SWALLOWED = with_command("""
target = set()
watch = weakref.ref(target, lambda _: signal.raise_signal(signal.SIGINT))
del target
time.sleep(60)
""")


def test_a_ctrl_c_that_falls_into_a_callback_is_not_lost() -> None:
    """Python ignores exceptions in callbacks of weak references, and each import has some."""
    done = subprocess.run(
        [sys.executable, "-c", SWALLOWED],
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=False,
        timeout=50,
    )

    assert (done.returncode, done.stdout, done.stderr) == (130, "", "\n")


@needs_linux
def test_unwritable_output_is_reported_and_exits_74() -> None:
    process = run("check", ">/dev/full", stderr=subprocess.PIPE)
    _, err = process.communicate(timeout=60)

    assert process.returncode == 74
    assert err == (
        "the command ended with exit code 0, but its output could not be written: "
        "No space left on device\n"
    )


@pytest.mark.parametrize(("words", "unbuffered"), [("schema", ""), ("check --json", "1")])
@needs_linux
def test_write_failure_during_a_command_is_reported_once(words: str, unbuffered: str) -> None:
    process = run(f"{words} >/dev/full", unbuffered=unbuffered, stderr=subprocess.PIPE)
    _, err = process.communicate(timeout=60)

    assert process.returncode == 74
    assert err.endswith("its output could not be written: No space left on device\n")
    assert err.count("\n") == 1


WORKS = with_command("""
console = Console("scale", as_json=False)
console.note("half done")
console.say_now("a line of a log")
console.note("still at work")
open(sys.argv[1], "w").write("done")
return 3
""")


@pytest.mark.parametrize("full", ["2>/dev/full", ">/dev/full 2>&1", "2>&1 >/dev/null | true"])
@needs_linux
def test_command_completes_although_its_output_is_unwritable(full: str, tmp_path: Path) -> None:
    script = f'"{sys.executable}" -c "$1" "$2" {full}'
    subprocess.run(["sh", "-c", script, "sh", WORKS, tmp_path / "file"], cwd=ROOT, check=False)

    assert (tmp_path / "file").read_text() == "done"


@pytest.mark.parametrize(
    ("words", "full", "code"),
    [("check", ">/dev/full 2>&1", 74), ("frobnicate", "2>/dev/full", 64)],
)
@needs_linux
def test_exit_codes_are_the_same_when_stderr_is_full(words: str, full: str, code: int) -> None:
    assert run(words, full).wait(timeout=60) == code


@pytest.mark.parametrize("closed", [">&-", "2>&-", "<&- >&- 2>&-"])
def test_closed_standard_streams_do_not_change_exit_codes(closed: str) -> None:
    """A socket could get the descriptor of a closed stream, and then our output."""
    assert run("check", closed, stdout=subprocess.DEVNULL).wait(timeout=60) == 0
    assert run("frobnicate", closed, stderr=subprocess.DEVNULL).wait(timeout=60) == 64


def test_set_from_closed_stdin_is_refused() -> None:
    process = run("set greeting -", "<&-", stderr=subprocess.PIPE)
    _, err = process.communicate(timeout=60)

    assert process.returncode == 64
    assert "standard input, which is closed; nothing was written" in err


MUCH = with_command("""
sys.stderr.write("e" * 200_000 + "\\n")
sys.stdout.write("o" * 200_000)
return 0
""")


@pytest.mark.parametrize("unbuffered", ["", "1"])
def test_output_to_a_full_nonblocking_pipe_is_not_lost(unbuffered: str) -> None:
    """Children of Node.js inherit such pipes."""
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


SAYS = with_command("""
print("k\u00fcrbis")
return 0
""")


@pytest.mark.parametrize(
    ("encoding", "printed"), [("ascii", b"k\\xfcrbis\n"), ("utf-8", "k\u00fcrbis\n".encode())]
)
def test_unencodable_character_is_escaped(encoding: str, printed: bytes) -> None:
    done = subprocess.run(
        [sys.executable, "-c", SAYS],
        cwd=ROOT,
        env={**os.environ, "PYTHONIOENCODING": encoding},
        capture_output=True,
        check=False,
    )

    assert (done.returncode, done.stdout, done.stderr) == (0, printed, b"")
