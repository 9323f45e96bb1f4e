"""Plays a scenario on a running cluster, and publishes its progress for the live page.

However a play ends, its faults are undone, its clients stopped and its keys deleted, in that order.
"""

import math
import os
import secrets
import threading
import time
from collections.abc import Callable, Container, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from raftcache.client import RequestError
from raftcache.common.system.process_state import identify
from raftcache.common.text.names import join_names
from raftcache.common.text.program import PROGRAM
from raftcache.errors import OverQuota
from raftcache.gateway.access.token_file import TokenFile
from raftcache.monitoring.play import PlayState

from ....display import counted, shorten
from ....errors import NoCluster, NoQuorum, OrchestratorError, TryAgain, UsageError
from ....files import DiskFull, write_private
from ....hosting.cluster import Cluster
from ....hosting.config.spec import Spec
from ....hosting.folder.authentication import owner_key_file
from ....hosting.folder.fault_file import FaultFile
from ....hosting.folder.paths import Paths, cluster_variables
from ....hosting.lifecycle.cleanup import CleanupStack
from ....hosting.supervision.gateway import owner_token
from ...checker.check import Judgement as Verified
from ...checker.history import UNCHANGING, History, Text
from ...checker.linearizability import Verdict
from ...checker.projection import by_key
from ...checker.simplify import simplify
from ..injection.agenda import WAIT_MS_MAX, Agenda
from ..injection.faults import FOLLOW_SECONDS, FaultInjector
from ..injection.record import Fault, Wait
from ..injection.schedule import await_ready, drive
from ..load.redis_operations import PREFIX as REDIS_PREFIX
from ..load.workload import Workload
from ..reporting import results as files
from ..reporting.descriptions import describe, describe_end
from ..reporting.html_report import ends_leadership
from ..reporting.outages import Window
from ..reporting.printer import Printer
from ..reporting.results import Results
from ..runner import ScenarioRun
from ..scenario import CAPTION_ONLY, Scenario, ScheduledStep, foreseen, plan, random_for_targets
from .cleanup import KEY_PREFIX, delete_keys, publish, repair, undo_listed_faults
from .interference import ChangeWatch
from .own_faults import OWNER, PlayInjector, PlayReadiness
from .pace import describe_next, find_next, read_enter, stretch, without_sleeps

RECORDED_SECONDS = 10.0
"""How long the load is recorded during a wait for Enter. That bounds the memory of a lecture."""
LEAD_SECONDS = 0.3
"""How long the load is recorded between Enter and the step."""
LAST_CAPTION_SECONDS = 8.0
"""How long the caption of the last step stays before the verdict, unless Enter is pressed."""
COMMAND_SECONDS = 5.0
"""How long the next prompt waits for the command of a step, so that its output comes first."""
SLOW_ELECTIONS = 2
"""In slow motion, each fault gets the time for this many elections: the vote may be split."""


def play_scenario(
    paths: Paths,
    scenario: Scenario,
    *,
    seed: int,
    runs: Path,
    file: Path,
    observer: Printer,
    is_stepped: bool,
    note: Callable[[str], None],
) -> Results:
    """Play an admitted scenario, and write the results to a new folder in ``runs``.

    The caller holds :func:`.cleanup.only_play`. ``note`` is told about an early end.

    Raises:
        OrchestratorError: the play was ended early.
    """
    repair(paths, note)  # With --repeat, the previous play may have left keys.
    folder = files.make_folder(runs, scenario.name)
    write_private(folder / files.SCENARIO, file.read_bytes())
    load = replace(scenario.load, prefix=f"{KEY_PREFIX}{secrets.token_hex(6)}/")
    kind = _SteppedPlay if is_stepped else _Play
    return kind(Cluster(paths), replace(scenario, load=load), seed, folder, observer).perform(note)


class _Play(ScenarioRun):
    """A play at the times of its scenario."""

    def __init__(
        self, cluster: Cluster, scenario: Scenario, seed: int, folder: Path, observer: Printer
    ) -> None:
        super().__init__(cluster, scenario, seed, folder, observer)
        self._paths = paths = cluster.paths
        state = cluster.state
        self._key_file = owner_key_file(paths, state)
        password = TokenFile(str(paths.password)).strongest() if state.plaintext else None
        self._password = password or owner_token(paths, state) or ""
        timeout_ms = round(state.slowness * Spec().election_timeout_max_ms)
        self._extra_ms = SLOW_ELECTIONS * timeout_ms if state.slow > 1 else 0
        planned, end_ms = stretch(plan(scenario, seed), scenario.duration_ms, self._extra_ms)
        self.scenario = replace(scenario, duration_ms=end_ms)
        self._readiness = PlayReadiness(paths)
        planned, steps = self._choose_steps(planned)
        self._agenda = Agenda(self.scenario, planned, self._commands, self._readiness.patience)
        self._faults: list[Fault] = []
        self._recovered: dict[str, str] | None = None
        """The endpoints of the nodes that have caught up; None until they were waited for."""
        self._doubts: list[str] = []
        self._full_s: list[float] = []
        """When a full cache has refused writes, counted from the start of the load."""
        load = scenario.load
        prefix = (REDIS_PREFIX if load.protocol == "redis" else "") + load.prefix
        self._changes = ChangeWatch(cluster.client_endpoints, prefix, self._key_file)
        process = identify(os.getpid())
        assert process is not None, "this process runs"
        self._lock = threading.Lock()
        self._published = PlayState(
            name=scenario.name,
            process=process,
            run_id=state.run_id,
            caption=scenario.about,
            steps=steps,
            next_step=describe_next(find_next(planned, [])),
            prefix=load.prefix if load.clients else "",
        )

    def perform(self, note: Callable[[str], None]) -> Results:
        """Run the load with its faults, judge the history, and clean up."""
        nodes = self.cluster.state.nodes
        with CleanupStack() as undoing:
            undoing.callback(self._changes.close)
            publish(self._paths, self._published)
            undoing.push(
                lambda _kind, error, _trace: self._end_early(error, note) if error else None
            )
            undoing.callback(self._log.stop)
            self.observer.begin(self.scenario, self.seed)
            self._log.start([node.events for node in nodes], self._key_file)
            try:
                self._changes.start()
            except RequestError as error:
                raise TryAgain(
                    str(error), nothing_was="played", hint=f"{PROGRAM} status"
                ) from error
            results = self._run_load()
            doubts = [*self._doubts, *filter(None, [self._clean_up(note)])]
            windows = list(map(self._with_other_causes, results.windows))
            results = replace(
                results, windows=windows, judgement=results.judgement.with_doubts(doubts)
            )
            self._save_recording()
            command = "chaos play" if results.has_load else "chaos play --no-load"
            self._save_results(results, command, [node.name for node in nodes])
            self._publish(
                phase="finished",
                verdict="violated" if results.missed else results.judgement.verdict,
                sentence=self._public_sentence(results),
            )
        return results

    def _choose_steps(self, planned: list[ScheduledStep]) -> tuple[list[ScheduledStep], int]:
        """Return the steps that may be played, and how many of them are certain."""
        return planned, len(foreseen(self.scenario, planned))

    def _with_other_causes(self, window: Window) -> Window:
        cause = window.cause or "no fault of the scenario was near"
        if any(0 <= at_s - window.begin_s <= window.ms / 1_000 for at_s in self._full_s):
            cause = f"the cache was full; {cause}"
        return replace(window, cause=cause)

    def _public_sentence(self, results: Results) -> str:
        """Return the verdict for the page, without the commands, which may have secrets."""
        parts = [*results.missed, results.judgement.sentence]
        sentence = " ".join(reversed(parts) if results.judgement.coverage.failures else parts)
        for step in self.scenario.steps:
            sentence = sentence.replace(f"the step `run {shorten(step.selector)}`", "the command")
        for expectation in self._commands.expectations:
            sentence = sentence.replace(expectation.name, "the exit code of a command")
        return sentence

    def _clean_up(self, note: Callable[[str], None]) -> str:
        """Remove the faults and keys; return what is left, and why."""
        try:
            undo_listed_faults(self._paths)
            if self._recovered is None:
                with suppress(NoQuorum):
                    self._readiness.await_recovery(note)
            delete_keys(self._paths, self._published.prefix)
        except OrchestratorError as error:
            return f"the clean-up is incomplete ({error}); `{PROGRAM} chaos repair` completes it"
        self._publish(is_cleaned_up=True)
        return ""

    def _end_early(self, error: BaseException, note: Callable[[str], None]) -> None:
        note("the play ends early; waiting for the nodes, and cleaning up")
        why = str(error) if isinstance(error, OrchestratorError) else "it was interrupted"
        outcome = self._clean_up(note) or "its faults are undone, and none of its keys is left"
        sentence = f"Ended early: {why}; {outcome}."
        self._publish(phase="interrupted", sentence=sentence, next_step="", waits_for_enter=False)
        note(outcome)
        self._save_recording()
        files.write_broken_off(
            self.folder, name=self.scenario.name, seed=self.seed, sentence=sentence
        )

    def _publish(self, **changes: Any) -> None:
        with self._lock, suppress(DiskFull, OSError):  # Faults must be undone in any case.
            self._published = replace(self._published, **changes)
            publish(self._paths, self._published)

    def _on_fault(self, fault: Fault) -> None:
        next_step = describe_next(find_next(self._agenda.planned, self._faults))
        if not fault.skipped and fault.undone_ms is None and ends_leadership(fault):
            self._publish(leader_lost_ms=fault.at_ms)
        if fault.undone_ms is not None:
            self._publish(step=describe_end(fault), next_step=next_step)
        else:
            step = {"run": "run a command", CAPTION_ONLY: "a caption"}.get(fault.action)
            if step and fault.skipped:
                step += f": skipped, {fault.skipped}"
            # A sleep leaves time to read the caption above it.
            caption = fault.caption or (self._published.caption if fault.action == "sleep" else "")
            self._publish(
                number=fault.number,
                steps=max(self._published.steps, fault.number),
                step=step or describe(fault),
                caption="" if fault.skipped else caption,
                next_step=next_step,
            )
        self.observer.fault(fault)

    def _start_injector(self, _undoing: CleanupStack, /) -> FaultInjector:
        environment = cluster_variables(self._paths, self.cluster.client_endpoints, self._key_file)
        faults = PlayInjector(
            self.cluster,
            random_for_targets(self.seed),
            self._on_fault,
            self._log.add_fault,
            partial(self._commands.start, environment=environment),
            hold=self._log.hold,
        )
        self._faults = faults.faults
        return faults

    def _drive(self, faults: FaultInjector, load: Workload) -> None:
        if self._extra_ms:
            self.observer.say(f"slow motion: each fault gets {self._extra_ms / 1_000:g} s more")
        drive(
            faults,
            self._agenda,
            began_ms=self._log.zero_ms,
            go_on=lambda now_ms: self._require_same_run() and self._go_on(load, now_ms),
            notify=self.observer.say,
            readiness=self._readiness,
        )

    def _require_same_run(self) -> bool:
        if self.cluster.state.run_id != self._published.run_id:
            raise NoCluster("the cluster was stopped during the play", hint=f"{PROGRAM} status")
        return True

    def _heal(self, faults: FaultInjector) -> bool:
        self.observer.say("the last step is done; undoing the remaining faults of the scenario")
        faults.undo_all()
        self._publish(phase="checking", next_step="")
        try:
            view = self._readiness.await_recovery(self.observer.say, self._commands.show_output)
        except OrchestratorError as error:
            self._recovered = {}
            if not isinstance(error, NoQuorum):
                raise
            self._doubts.append(error.message)
            return False
        self._recovered = {node.name: node.client for node in view.nodes}
        ready = join_names(self._recovered)
        self.observer.say(f"ready: {ready}; {view.leader} leads in term {view.term}")
        return True

    def _final_members(self) -> dict[str, str]:
        return self._recovered or {}

    def _allow_for_full_cache(self, history: History) -> None:
        writes = [operation for operation in history.operations if operation.op not in UNCHANGING]
        self._full_s = [
            (write.call_ns / 1e6 - self._log.zero_ms) / 1_000
            for write in writes
            if write.error == OverQuota.code
        ]
        if len(self._full_s) > sum(write.outcome == "ok" for write in writes):
            self._doubts.append("the cache was full, and refused most writes")
        expect = self.scenario.expect.without_requests()
        if self._full_s and expect != self.scenario.expect:
            self._doubts.append("the limits for requests do not apply to a full cache")
            self.scenario = replace(self.scenario, expect=expect)

    def _verify(self, history: History, ignored: Container[Text] = ()) -> Verified:
        """Check the history. What a full cache or other clients may have caused is undecided."""
        self._allow_for_full_cache(history)
        verified = super()._verify(history, ignored)
        if verified.verdict is Verdict.VALID:
            return verified
        disturbed = self._changes.find_disturbed(history.operations)
        suspect = {fault.key for fault in verified.check.faults}
        suspect.update(breach.key for breach in verified.check.breaches)
        if not (excused := suspect if disturbed is None else suspect & disturbed):
            return verified
        self._doubts.append(
            f"{counted(len(excused), 'key')} of the load could not be checked, because an eviction "
            "or another client may have interfered"
        )
        if disturbed is None:
            disturbed = {*suspect, *by_key(simplify(history.operations))}
        verified = super()._verify(history, disturbed)
        if verified.verdict is Verdict.VALID:
            return replace(verified, check=replace(verified.check, verdict=Verdict.UNKNOWN))
        return verified


class _SteppedPlay(_Play):
    """A play in which each step and each undoing waits for Enter, instead of its time."""

    _is_typed_ahead = False
    """Whether the Enter for the next step has been read already."""

    def _choose_steps(self, planned: list[ScheduledStep]) -> tuple[list[ScheduledStep], int]:
        planned = without_sleeps(foreseen(self.scenario, planned))
        return planned, len(planned)

    def _drive(self, faults: FaultInjector, load: Workload) -> None:
        def go_on() -> bool:
            load.check()
            faults.check()
            self._commands.show_output()
            return self._require_same_run()

        with faults.undoing_in_time():  # No fault has a time, but commands may end faults.
            while upcoming := self._find_next():
                with self._waiting(load, go_on) as keep_waiting:
                    self._await_enter(upcoming, keep_waiting)
                    wait = self._await_ready(faults, upcoming, keep_waiting)
                time.sleep(LEAD_SECONDS)
                if isinstance(upcoming, Fault):
                    faults.undo(upcoming)
                    continue
                self._execute(faults, upcoming, wait, go_on)
        if self._published.caption and self._faults and self._faults[-1].undone_ms is None:
            with suppress(UsageError):  # Nothing depends on further input.
                read_enter(LAST_CAPTION_SECONDS)

    def _execute(
        self,
        faults: FaultInjector,
        due: ScheduledStep,
        wait: Wait | None,
        go_on: Callable[[], bool],
    ) -> None:
        """Execute a step, and hold back the next prompt until it has ended."""
        agenda, step = self._agenda, due.step
        agenda.take(due)
        agenda.follow(
            faults, step, faults.fire(replace(due, step=replace(step, for_ms=None)), wait)
        )
        while agenda.is_busy and go_on():
            time.sleep(FOLLOW_SECONDS)
            agenda.poll(faults, self.observer.say)
        if step.action == "run" and not step.sequence:
            self._commands.wait(go_on, COMMAND_SECONDS)

    def _find_next(self) -> ScheduledStep | Fault | None:
        has_cuts = FaultFile(self._paths).faults.owned_by(OWNER).link_state().cuts
        is_blocked = bool(has_cuts or self.cluster.status().obstacle())
        return find_next(self._agenda.planned, self._faults, is_blocked=is_blocked)

    @contextmanager
    def _waiting(self, load: Workload, go_on: Callable[[], bool]) -> Iterator[Callable[[], bool]]:
        """Yield a ``go_on`` that pauses the recording if the block takes long."""
        pause_at = time.monotonic() + RECORDED_SECONDS + self._extra_ms / 1_000

        def keep_waiting() -> bool:
            if time.monotonic() >= pause_at and not load.recorder.is_paused:
                pause.enter_context(self._log.sparse())
                pause.callback(load.recorder.resume)
                load.recorder.pause()
            return go_on()

        with ExitStack() as pause:
            yield keep_waiting

    def _await_enter(self, upcoming: ScheduledStep | Fault, go_on: Callable[[], bool]) -> None:
        """Announce a step. The page keeps the present caption, whose effect may just begin."""
        next_step = describe_next(upcoming)
        caption = "" if isinstance(upcoming, Fault) else upcoming.step.caption
        shown = self._published.caption
        if caption:
            shown = f"{shown}\nNext: {caption}".lstrip()
        self._publish(caption=shown, next_step=next_step, waits_for_enter=True)
        self.observer.prompt(f"press Enter to {next_step}", caption)
        while go_on() and not (self._is_typed_ahead or read_enter(FOLLOW_SECONDS)):
            pass
        self._is_typed_ahead = False
        self._publish(waits_for_enter=False)

    def _await_ready(
        self, faults: FaultInjector, upcoming: ScheduledStep | Fault, go_on: Callable[[], bool]
    ) -> Wait | None:
        """Wait for the cluster if a step asks for it, as long as a presenter can still help."""
        if isinstance(upcoming, Fault) or not upcoming.step.when_ready:
            return None
        unattended_until = time.monotonic() + WAIT_MS_MAX * self._readiness.patience / 1_000

        def is_attended() -> bool:
            if time.monotonic() > unattended_until and not self._is_typed_ahead:
                self._is_typed_ahead = read_enter(0)  # It raises if the input has ended.
            return go_on()

        wait = await_ready(
            faults, upcoming, self._readiness, is_attended, self.observer.say, limit_ms=math.inf
        )
        return wait and replace(wait, view=None)  # The step follows a moment later.
