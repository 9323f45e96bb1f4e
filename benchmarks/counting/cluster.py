"""A cluster and its client with a controlled clock, and the counting of their work."""

import json
import os
import select
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from itertools import compress
from pathlib import Path
from typing import Final, NamedTuple, TypeAlias

import psutil

from benchmarks.peers.system import RaftCache, first_line

from . import kernel
from .cluster_process import LEADER
from .counted_process import NEVER_NS, THREADS, Control, Counts

SETTINGS: Final = "cache: {max_bytes: 4MiB}\nraft: {election_timeout: 2s-3s}\n"
"""A busy host causes no election with this timeout."""
WARM_UP_CALLS: Final = 5
WARM_UP_MS: Final = 100
"""In this time, the slower follower gets the entries of the calls with a stopped clock."""
STUCK_SECONDS: Final = 60
_STOP_DELAY_SECONDS: Final = 0.3
"""The clock stops a little later than it is told to, so that it never goes back."""
_PROGRAMS: Final = Path(__file__).parent

_Settle: TypeAlias = Callable[[Callable[[], bool]], None]
"""Lets the processes take turns until all sleep and a condition holds."""


class Cost(NamedTuple):
    """The work of a process, or of both followers, per operation. Uncounted fields are None."""

    bytecodes: float
    system_calls: float | None
    context_switches: float | None
    iterations: float


class CountedCluster(RaftCache):
    """Three nodes, the Redis gateway if this version has one, and a client."""

    def __init__(self, name: str, checkout: Path) -> None:
        super().__init__(name, "fsync", checkout=checkout)
        self.environment = {"PYTHONHASHSEED": "0", "RAFTCACHE_KEY": ""}
        self.protocols = ["native"]

    def start(self) -> None:
        """Start the processes, write the first keys, and stop the clock."""
        self._control = Control.at(self.folder / "control")
        self._control.pid = os.getpid()
        self._control.stop_ns = NEVER_NS
        line = first_line(
            self.run(str(_PROGRAMS / "cluster_process.py"), str(self.folder), SETTINGS)
        )
        if not line:
            raise SystemExit(f"{self.name}: the cluster did not start; see the messages above")
        endpoint, redis_url = json.loads(line)
        module = "benchmarks.counting.client_process"
        client = (str(self.folder), "client", module, endpoint, redis_url)
        self._client = self.run(str(_PROGRAMS / "counted_process.py"), *client)
        self.ask("prepare")
        self._roles = {LEADER: "leader", "n2": "followers", "n3": "followers"}
        """The role of each process by its name, in scheduling order."""
        if redis_url:
            self.protocols.append("redis")
            self._roles["gateway"] = "gateway"
        self._roles["client"] = "client"
        self._counts = [Counts.at(self.folder / f"{name}.counts") for name in self._roles]
        self.pids = [counts.pid for counts in self._counts]
        for protocol in self.protocols:
            self.ask(f"call {protocol} set {WARM_UP_CALLS}")
        self._control.stop_ns = time.monotonic_ns() + int(_STOP_DELAY_SECONDS * 1e9)
        time.sleep(_STOP_DELAY_SECONDS)

    def stop(self) -> None:
        """Let the clock run, and end the processes."""
        self._control.stop_ns = NEVER_NS
        for client in self.processes[1:]:
            client.kill()
        super().stop()

    def ask(self, request: str) -> None:
        """Let the client call a method of ``client_process.Caller``, and wait for its end."""
        self._send(request)
        self._receive()

    def count(self, protocol: str, operation: str, calls: int, *, strace: bool) -> dict[str, Cost]:
        """Return the cost of an operation by role.

        The calls are made three times, because each way of counting would disturb the others.
        """
        warm_up, request = (f"call {protocol} {operation} {n}" for n in (WARM_UP_CALLS, calls))
        with self._one_at_a_time() as settle:
            self._ask_in_turns(warm_up, settle)
            counted = self._count_bytecodes(lambda: self._ask_in_turns(request, settle))
        self.ask(warm_up)
        before = list(map(kernel.context_switches, self.pids))
        self.ask(request)
        switches = [kernel.context_switches(p) - n for p, n in zip(self.pids, before, strict=True)]
        system_calls = kernel.system_calls(self.pids, lambda: self.ask(request)) if strace else []
        return self._by_role(protocol, calls, (counted[0], system_calls, switches, counted[1]))

    def count_with_timers(self, operation: str, calls: int, interval_ms: int) -> dict[str, Cost]:
        """Return the cost of a call of ``Client`` and of the timers until the next call."""

        def call(times: int) -> None:
            for _ in range(times):
                self._ask_in_turns(f"call native {operation} 1", settle)
                self._advance_clock(interval_ms, settle)

        with self._one_at_a_time() as settle:
            call(WARM_UP_MS // interval_ms)
            bytecodes, iterations = self._count_bytecodes(lambda: call(calls))
        return self._by_role("native", calls, (bytecodes, [], [], iterations))

    def _count_bytecodes(self, work: Callable[[], None]) -> tuple[list[int], list[int]]:
        """Return the bytecodes and the iterations of each process during ``work``."""
        for counts in self._counts:
            counts.bytecodes = counts.iterations = 0
        work()
        bytecodes = [counts.bytecodes for counts in self._counts]
        return bytecodes, [counts.iterations for counts in self._counts]

    def _by_role(self, protocol: str, calls: int, columns: Sequence[list[int]]) -> dict[str, Cost]:
        """Add up the processes of each role. An empty column was not counted."""

        def cost_of(role: str) -> Cost:
            has_role = [own_role == role for own_role in self._roles.values()]
            return Cost._make(
                sum(compress(column, has_role)) / calls if column else None for column in columns
            )

        caller = "client" if protocol == "native" else "gateway"
        return {role: cost_of(role) for role in (caller, "leader", "followers")}

    def _ask_in_turns(self, request: str, settle: _Settle) -> None:
        self._send(request)
        settle(lambda: self._has_answered(0))
        self._receive(0)

    def _advance_clock(self, duration_ms: int, settle: _Settle) -> None:
        """Advance the clock from one timer of the servers to the next, and let each timer run."""
        control = self._control
        end_ns = control.stop_ns + duration_ms * 1_000_000
        time.sleep(max(0, end_ns - time.monotonic_ns()) / 1e9)  # It can't pass the real time.
        servers = self._counts[:-1]
        while control.stop_ns < end_ns:
            due_ns = min(end_ns, *(counts.due_ns for counts in servers))
            control.stop_ns = max(control.stop_ns, due_ns)
            settle(lambda: all(counts.due_ns > control.stop_ns for counts in servers))

    @contextmanager
    def _one_at_a_time(self) -> Iterator[_Settle]:
        """Count bytecodes, and yield a function that schedules the processes.

        Whenever all sleep, the first thread that has input runs until it waits again. Otherwise the
        host would decide which messages arrive together, and so how many iterations there are.
        """
        with ExitStack() as stack:
            paths = [self.folder / f"{name}.{kind}" for name in self._roles for kind in THREADS]
            permits = [stack.enter_context(path.open("wb", buffering=0)) for path in paths]
            are_asleep = stack.enter_context(kernel.sleep_check(self.pids))

            def settle(is_done: Callable[[], bool]) -> None:
                deadline = time.monotonic() + STUCK_SECONDS
                while time.monotonic() < deadline:
                    time.sleep(0.0002)
                    if not are_asleep():
                        continue
                    ready = [threads > 0 for counts in self._counts for threads in counts.ready]
                    if any(ready):
                        permits[ready.index(True)].write(b"\0")
                        deadline = time.monotonic() + STUCK_SECONDS
                    elif is_done():
                        return
                raise SystemExit(f"{self.name}: the processes are stuck while the clock is stopped")

            self._control.is_counting = True
            try:
                yield settle
            except (OSError, psutil.Error) as error:
                raise SystemExit(f"{self.name}: a counted process has ended: {error}") from None
            finally:
                self._control.is_counting = False

    def _send(self, request: str) -> None:
        assert self._client.stdin is not None, "the input is a pipe"
        self._client.stdin.write(f"{request}\n".encode())
        self._client.stdin.flush()

    def _has_answered(self, seconds: float) -> bool:
        assert self._client.stdout is not None, "the output is a pipe"
        return bool(select.select([self._client.stdout], [], [], seconds)[0])

    def _receive(self, seconds: float = 10 * STUCK_SECONDS) -> None:
        if not self._has_answered(seconds):
            raise SystemExit(f"{self.name}: a call does not end while the clock is stopped")
        if first_line(self._client) != "done":
            raise SystemExit(f"{self.name}: the client has failed; see the messages above")
