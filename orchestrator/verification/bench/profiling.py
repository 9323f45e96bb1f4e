"""Shows where the leader's CPU time goes, with py-spy.

py-spy reads the memory of the process from outside, so a node needs no special option and is hardly
slowed down. Two instances run at the same time: one draws the flame graph, the other writes the
stacks that are sorted here.
"""

import shutil
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Final

from ...errors import CheckFailed, UsageError

RATE: Final = 200
"""Samples in a second: enough to see what takes a hundredth of the time."""
MARGIN_SECONDS: Final = 10.0
MAIN_THREAD: Final = "MainThread"

KINDS: Final = ("receive", "decode", "raft", "apply", "encode", "wal", "reply", "other", "idle")
"""The work of the loop, in the order of a request. ``reply`` includes all sending."""

_IDLE: Final = ("zmq_poll", "Poller.poll", "poll (zmq")
_RULES: Final = (
    (
        "(raftcache/transport/client_socket.py",
        {"receive": "receive", "send": "reply", "_try": "reply"},
    ),
    ("(raftcache/transport/", {"receive": "receive", "send": "reply", "_send": "reply"}),
    ("(raftcache/protocol/replies.py", {"": "encode"}),
    ("(raftcache/protocol/", {"encode": "encode", "": "decode"}),
    ("(raftcache/raft/", {"": "raft"}),
    ("(raftcache/store/model/commands.py", {"encode": "encode", "": "decode"}),
    ("(raftcache/store/", {"": "apply"}),
    ("(raftcache/storage/", {"": "wal"}),
)


def find_py_spy() -> str:
    """Return the path of py-spy.

    Raises:
        UsageError: py-spy is not installed.
    """
    beside = Path(sys.executable).with_name("py-spy")
    found = str(beside) if beside.exists() else shutil.which("py-spy")
    if found is None:
        raise UsageError(
            "--profile needs py-spy, which is not installed", hint="pip install py-spy"
        )
    return found


class Profile:
    """Samples one process for some time, from :meth:`begin` on."""

    def __init__(self, pid: int, seconds: float, picture: Path) -> None:
        self._command = [find_py_spy(), "record", "--nonblocking", "--threads", "--pid", str(pid)]
        self._command += ["--rate", str(RATE), "--duration", str(max(1, round(seconds)))]
        self._seconds = seconds
        self._picture = picture
        self._stacks = Path(tempfile.mkdtemp(prefix="raftcache-profile-")) / "stacks.txt"
        self._running: list[subprocess.Popen[bytes]] = []

    def begin(self) -> None:
        """Start to sample, unless sampling has started."""
        if self._running:
            return
        for style, output, more in (
            ("flamegraph", self._picture, []),
            ("raw", self._stacks, ["--idle"]),
        ):
            command = [*self._command, "--format", style, "--output", str(output), *more]
            self._running.append(
                subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE)
            )

    def finish(self) -> Mapping[str, float]:
        """Wait for the end; return the share of each of ``KINDS`` in the time of the loop.

        Raises:
            CheckFailed: py-spy has failed. The message is its own.
        """
        try:
            for process in self._running:
                _, said = process.communicate(timeout=self._seconds + MARGIN_SECONDS)
                if process.returncode:
                    words = said.decode(errors="replace").strip().splitlines()
                    raise CheckFailed(
                        "py-spy could not attach to the leader:"
                        f" {words[-1] if words else 'no word'}",
                        hint="py-spy needs the ptrace permission: run it as root",
                    )
            return shares(self._stacks.read_text().splitlines())
        finally:
            for process in self._running:
                process.kill()
                process.communicate()
            shutil.rmtree(self._stacks.parent, ignore_errors=True)


def shares(stacks: Iterable[str]) -> Mapping[str, float]:
    """Sort stacks, ``frame;frame;… count`` from the outside in, by the work of the loop.

    Of other threads only the disk is counted, because the loop does not wait for them.
    """
    counts: Counter[str] = Counter()
    for line in stacks:
        stack, _, count = line.rpartition(" ")
        frames = stack.split(";")
        if count.isdigit() and MAIN_THREAD in frames[0]:
            counts[kind_of(frames)] += int(count)
    total = sum(counts.values())
    return {kind: counts[kind] / total if total else 0.0 for kind in KINDS}


def kind_of(frames: list[str]) -> str:
    """Return which of ``KINDS`` the innermost known frame belongs to."""
    if any(word in frames[-1] for word in _IDLE):
        return "idle"
    for frame in reversed(frames):
        for place, words in _RULES:
            if place not in frame:
                continue
            name = frame.partition(" (")[0].rpartition(".")[2]
            for word, kind in words.items():
                if name.startswith(word):
                    return kind
    return "other"
