"""What Linux knows about processes: whether they sleep, their context switches and system calls."""

import re
import signal
import subprocess
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import psutil

from benchmarks.peers.system import cpu_seconds


@contextmanager
def sleep_check(pids: Sequence[int]) -> Iterator[Callable[[], bool]]:
    """Yield a function that tells whether all present threads of these processes wait for input."""
    processes = [psutil.Process(pid) for pid in pids]
    with ExitStack() as stack:
        paths = [thread / "stat" for pid in pids for thread in _threads(pid)]
        files = [stack.enter_context(path.open("rb", buffering=0)) for path in paths]

        def are_asleep() -> bool:
            before = cpu_seconds(processes)
            for file in files:
                with suppress(ProcessLookupError):  # The thread has ended.
                    file.seek(0)
                    if b") S " not in file.read(64):
                        return False
            # A thread may have woken another one that was checked before it.
            return cpu_seconds(processes) == before

        yield are_asleep


def context_switches(pid: int) -> int:
    """Return how often the threads of a process have waited. Preemptions are left out."""
    text = "".join((thread / "status").read_text() for thread in _threads(pid))
    return sum(map(int, re.findall(r"\nvoluntary_ctxt_switches:\s*(\d+)", text)))


def system_calls(pids: Sequence[int], work: Callable[[], None]) -> list[int]:
    """Return the system calls that each of these processes makes during ``work``."""
    with ExitStack() as stack:
        tracers = [stack.enter_context(_strace(pid)) for pid in pids]
        work()
        for tracer in tracers:
            tracer.send_signal(signal.SIGINT)
        # Without any call there is no summary.
        totals = [re.search(r"(\d+) total", tracer.communicate()[1]) for tracer in tracers]
    return [int(total[1]) if total else 0 for total in totals]


@contextmanager
def _strace(pid: int) -> Iterator["subprocess.Popen[str]"]:
    command = ["strace", "-f", "-c", "-U", "calls,name", "-p", str(pid)]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as tracer:
        try:
            assert tracer.stderr is not None, "the output is a pipe"
            if "attached" not in (line := tracer.stderr.readline()):
                raise SystemExit(
                    f"{line.strip()}\nbenchmarks/run cost: strace can't count system calls here; "
                    "--no-strace leaves them out"
                )
            yield tracer
        finally:
            tracer.kill()


def _threads(pid: int) -> list[Path]:
    return list(Path(f"/proc/{pid}/task").iterdir())
