"""Compares the cluster time with the true time, which includes the sleep of hosts."""

from collections.abc import Callable
from typing import NamedTuple, get_args

from raftcache.raft.types import Entry, EntryKind, Index, Term
from raftcache.store.model.commands import AboutStore, Delete, Set, SkipTime, decode_entry
from raftcache.store.model.records import NEVER

from ..profile import Profile
from ..world.process import Process
from ..world.scheduler import Scheduler
from .model_store import ModelStore

SHORT_OUTAGE_MS = 60_000
ACCURACY_MS = 3_000
ROUNDED_MS = 5
_OF_LEADERS = (*get_args(AboutStore), Set, Delete)
"""What a leader may propose with the time of its previous turn, because it starts no TTL."""


class _Moment(NamedTuple):
    """A moment at which a leader has advanced the cluster time."""

    term: Term
    time_ms: int
    true_ms: int
    processes: list[Process]
    is_known_to_all: bool


class TimeChecks:
    """Checks that keys count long outages, never expire early, and that sessions survive gaps."""

    def __init__(self, scheduler: Scheduler, profile: Profile, model: ModelStore) -> None:
        self._scheduler = scheduler
        self._profile = profile
        self._model = model
        self._latest_ms = 0
        """The latest cluster time of any leader."""
        self._proposed_ms: dict[tuple[Index, Term], int] = {}
        self._lead_ms = NEVER
        """The least difference between the stamp of a committed write and its true time."""
        self._skipped_ms = 0
        self._sessions = 0
        self._last = _Moment(0, 0, 0, [], is_known_to_all=False)

    def is_known_to_all(self, processes: list[Process]) -> bool:
        """Return whether all voters run, and all running nodes have learned the time."""
        origins = [process.server.maintenance.real_time.origin_ms for process in processes]
        states = (process.server.raft.state for process in processes)
        voters = sum(state.server_id not in state.configuration.learners for state in states)
        return voters == self._profile.nodes and None not in origins

    def on_leader(self, process: Process, processes: Callable[[], list[Process]]) -> None:
        """Check a leader after its turn."""
        server = process.server
        state = server.raft.state
        for index in range(state.log.last_index, state.term_start_index, -1):
            if (index, state.current_term) in self._proposed_ms:
                break
            self._proposed_ms[index, state.current_term] = self._scheduler.true_ms
        self.allow_skip(process)
        time_ms = server.outbox.time_ms
        is_slow = time_ms <= self._latest_ms + state.options.election_ticks_min * server.tick_ms
        assert is_slow, f"cluster time jumps from {self._latest_ms} to {time_ms} ms"
        self._latest_ms = max(self._latest_ms, time_ms)
        last = self._last
        is_later = (state.current_term, time_ms) > (last.term, last.time_ms)
        if self._profile.checks_outages and time_ms and is_later:
            running = processes()
            if last.is_known_to_all:
                self._check_outage(time_ms, running)
            deadlines = (value.deadline_ms for value in self._model.keys.values())
            is_clean = not any(0 < deadline <= self._skipped_ms for deadline in deadlines)
            assert is_clean, "serves requests before the keys of a gap have expired"
            is_known = self.is_known_to_all(running)
            true_ms = self._scheduler.true_ms
            self._last = _Moment(state.current_term, time_ms, true_ms, running, is_known)

    def allow_skip(self, process: Process) -> None:
        """Accept the time of a leader that skips a gap. Its entries are checked when committed."""
        self._latest_ms = max(self._latest_ms, process.server.maintenance.time.skipped_to_ms)

    def on_committed(self, entry: Entry) -> None:
        """Check an entry that the model has just applied."""
        if entry.kind is not EntryKind.COMMANDS:
            return
        sessions, self._sessions = self._sessions, len(self._model.sessions)
        stamp_ms, commands = decode_entry(entry.data)
        true_ms = self._proposed_ms.get((entry.index, entry.term))
        if stamp_ms is None or true_ms is None:
            return
        if SkipTime() in commands:
            assert self._sessions == sessions, "a session expires through a gap"
            self._skipped_ms = stamp_ms
        early_ms = stamp_ms - true_ms - self._lead_ms
        is_early = early_ms > ROUNDED_MS and self._scheduler.has_exact_clocks
        assert not is_early, f"the cluster time lets keys expire {early_ms} ms early"
        if not all(isinstance(command, _OF_LEADERS) for command in commands):
            self._lead_ms = min(self._lead_ms, stamp_ms - true_ms)

    def _check_outage(self, time_ms: int, running: list[Process]) -> None:
        last = self._last
        outage_ms, aged_ms = self._scheduler.true_ms - last.true_ms, time_ms - last.time_ms
        problem = f"keys age by {aged_ms} ms in an outage of {outage_ms} ms"
        has_survivor = any(process in running for process in last.processes)
        if not has_survivor or outage_ms > SHORT_OUTAGE_MS + ACCURACY_MS:
            assert aged_ms >= outage_ms - ACCURACY_MS, problem
        elif outage_ms < SHORT_OUTAGE_MS - ACCURACY_MS:
            assert aged_ms <= ACCURACY_MS, problem
