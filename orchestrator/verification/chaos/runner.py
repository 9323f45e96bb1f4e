"""Runs a scenario: a temporary cluster, a load, faults, the recovery, and the verdict.

However a run ends, every fault is undone, every client stopped and the cluster taken down, in that
order. What was recorded until then stays in the folder of the run.
"""

import io
import shutil
import time
from abc import ABC, abstractmethod
from collections.abc import Container, Sequence
from functools import partial
from pathlib import Path

import msgspec

from raftcache.common.system.lua_package import NO_LUA, has_lua

from ...admin.cluster import endpoints as endpoints_of
from ...errors import BadConfiguration, CheckFailed, OrchestratorError
from ...files import write_private
from ...hosting.cluster import Cluster
from ...hosting.lifecycle.cleanup import CleanupStack
from ...hosting.temporary import TemporaryCluster
from ..checker.check import Judgement as Verified
from ..checker.check import judge as verify
from ..checker.history import Header, History, Operation, Text
from ..checker.linearizability import Budget
from .injection.agenda import Agenda
from .injection.damaged_nodes import DamagedNodes
from .injection.faults import FaultInjector
from .injection.record import Fault, whole_ms_now
from .injection.schedule import drive
from .injection.step_commands import StepCommands
from .jobs.job_load import JobLoad, JobVerdict
from .jobs.queue_load import QueueLoad, QueueVerdict
from .load.near_load import NearLoad, NearVerdict
from .load.recording import HistoryRecorder
from .load.workload import Workload, read_back
from .reporting import results as files
from .reporting.analysis import (
    Judgement,
    States,
    compare,
    compare_states,
    count_failed,
    coverage_of,
    judge,
)
from .reporting.event_log import EventLog
from .reporting.html_report import write_chaos_report
from .reporting.outages import find_windows, longest_gap_ms, record_starts
from .reporting.printer import Printer
from .reporting.results import Results
from .scenario import WITHOUT_EFFECT, Scenario, plan, random_for_targets

AFTER_HEAL_SECONDS = 1.0
"""How long the load continues after the cluster has recovered."""
READ_BACK_SECONDS_MAX = 10.0
"""The limit for each key."""
EARLY_MS = 300
"""How long before its TTL a key may expire: a leader that is paused between reading its clock
and handling a request takes the request for older, by at most the default election timeout."""
CHECK_SECONDS_MAX = 60.0


def run_scenario(
    scenario: Scenario, *, seed: int, runs: Path, file: Path | None = None, observer: Printer
) -> Results:
    """Run a scenario on a temporary cluster, and write the results to a new folder in ``runs``.

    ``file`` is the file of the scenario; the folder gets a copy.

    Raises:
        OrchestratorError: the run was ended early; all faults were undone.
    """
    if scenario.load.redis_jobs_bytes and not has_lua():
        raise BadConfiguration("load.redis_jobs sends scripts", nothing_was="started", hint=NO_LUA)
    folder = files.make_folder(runs, scenario.name)
    if file is not None:
        shutil.copyfile(file, folder / files.SCENARIO)
    try:
        with TemporaryCluster(
            scenario.nodes, prefix="raftcache-chaos-", shape=scenario.shape
        ) as site:
            return _Run(site, scenario, seed, folder, observer).perform()
    except (OrchestratorError, KeyboardInterrupt) as reason:
        why = str(reason) if isinstance(reason, OrchestratorError) else "it was interrupted"
        sentence = f"Ended early: {why}. All faults were undone, and the cluster was stopped."
        files.write_broken_off(folder, name=scenario.name, seed=seed, sentence=sentence)
        raise


class ScenarioRun(ABC):
    """The load, the steps and the verdict of one run, on any local cluster."""

    def __init__(
        self, cluster: Cluster, scenario: Scenario, seed: int, folder: Path, observer: Printer
    ) -> None:
        self.cluster = cluster
        self.scenario = scenario
        self.seed = seed
        self.folder = folder
        self.observer = observer
        self._log = EventLog(observer.event, observer.election, observer.print_until)
        self._commands = StepCommands(observer.output)
        self._history = io.BytesIO()
        self._blamed: list[Operation] = []
        """Operations that contradict each other."""
        self._near = NearVerdict()
        self._jobs = QueueVerdict()
        self._redis_jobs = JobVerdict()
        self._key_file = ""
        self._password = ""

    @abstractmethod
    def _start_injector(self, undoing: CleanupStack, /) -> FaultInjector:
        """Return the injector, and register the clean-up of the processes that it can disturb."""

    @abstractmethod
    def _drive(self, faults: FaultInjector, load: Workload) -> None:
        """Execute the steps."""

    @abstractmethod
    def _heal(self, faults: FaultInjector) -> bool:
        """Undo the faults, and wait for the nodes; return False if others prevent the recovery.

        Raises:
            CheckFailed: the cluster has not recovered.
        """

    def _end_jobs(self, _faults: list[Fault], /) -> None:  # noqa: B027 - a run may have none
        """End the loads of jobs, and store their verdicts."""

    def _save_recording(self) -> None:
        self._log.stop()
        events = msgspec.json.Encoder().encode_lines(self._log.events)
        write_private(self.folder / files.HISTORY, self._history.getvalue())
        write_private(self.folder / files.EVENTS, events)

    def _save_results(self, results: Results, command: str, nodes: Sequence[str] = ()) -> None:
        files.write(results, command)
        about, output = self.scenario.about, self._commands.output
        write_chaos_report(results, self._log.events, self._blamed, about, output, nodes=nodes)
        files.write_commands_log(self.folder, output)

    def _make_loads(self, began_ms: int) -> tuple[Workload, NearLoad]:
        header = Header(name=self.scenario.name, started_ns=began_ms * 1_000_000, early_ms=EARLY_MS)
        recorder = HistoryRecorder(header, self._history)
        load = self.scenario.load
        endpoints = self.cluster.client_endpoints
        gateway = self.cluster.state.redis_url.removeprefix("redis://")
        servers = [gateway] if load.protocol == "redis" else endpoints
        workload = Workload(
            load,
            servers,
            recorder,
            seed=self.seed,
            key_file=self._key_file,
            password=self._password,
        )
        return workload, NearLoad(
            load,
            endpoints,
            seed=self.seed,
            began_s=began_ms / 1_000,
            key_file=self._key_file,
            is_paused=lambda: recorder.is_paused,
        )

    def _run_load(self) -> Results:
        """Run the load while the steps are executed, heal the cluster, and judge the history."""
        began_ms = whole_ms_now()
        load, near = self._make_loads(began_ms)
        with CleanupStack() as undoing:
            undoing.callback(load.stop)
            undoing.callback(near.stop)
            self._log.zero_ms = began_ms
            self.observer.load_started(began_ms)
            load.start()
            near.start()
            faults = self._start_injector(undoing)
            undoing.callback(faults.undo_all)
            undoing.callback(self._commands.close)
            self._drive(faults, load)
            healed_s, failure = self._time_healing(faults)
            self._commands.wait()
            time.sleep(AFTER_HEAL_SECONDS)
            ended_ms = time.monotonic() * 1_000  # Stopping the clients is no unavailability.
            near.end()
            self._end_jobs(faults.faults)
        load.check()
        self._near = near.verdict()
        return self._judge(load, faults.faults, ended_ms, healed_s, failure)

    def _go_on(self, load: Workload, now_ms: float) -> bool:
        load.check()
        self._commands.show_output()
        self.observer.progress(load.recorder, now_ms / 1_000, self.scenario.seconds)
        return True

    def _time_healing(self, faults: FaultInjector) -> tuple[float | None, str]:
        """Return how long the recovery took, or why it has failed."""
        began = time.monotonic()
        try:
            has_recovered = self._heal(faults)
        except CheckFailed as failure:
            self.observer.say(failure.message)
            return None, failure.message
        return round(time.monotonic() - began, 3) if has_recovered else None, ""

    def _final_members(self) -> dict[str, str]:
        """Return the endpoints of the nodes that must have the same state at the end."""
        return endpoints_of(self.cluster.state)

    def _read_back(self, load: Workload) -> States:
        if not (members := self._final_members()):
            return States(None, "the cluster has not recovered")
        if self.scenario.load.clients:
            say, endpoints = self.observer.say, list(members.values())
            say("the load has ended; every key is read once more")
            read_back(endpoints, load.recorder, READ_BACK_SECONDS_MAX, self._key_file, say)
            load.read_collections(READ_BACK_SECONDS_MAX, say)
        return compare_states(members, self._key_file)

    def _verify(self, history: History, ignored: Container[Text] = ()) -> Verified:
        return verify(history, Budget(seconds=CHECK_SECONDS_MAX), ignored)

    def _judge(
        self,
        load: Workload,
        faults: list[Fault],
        ended_ms: float,
        healed_s: float | None,
        heal_failure: str,
    ) -> Results:
        log = self._log
        operations, unrecorded_ms = load.recorder.operations, load.recorder.unrecorded_ms
        began_ms = log.zero_ms
        failed = count_failed(operations)
        states = self._read_back(load)
        log.stop()
        if has_load := bool(self.scenario.load.clients):
            self.observer.say(f"{len(operations):,} operations are checked")
        verified = self._verify(History(load.recorder.header, tuple(operations)))
        for violation in verified.violations:
            self._blamed += violation.contradiction.operations
        seconds = (ended_ms - began_ms) / 1_000
        elections = [election for election in log.elections if election.won_ms >= began_ms]
        gap_ms = longest_gap_ms(operations, began_ms, ended_ms, unrecorded_ms)
        record_starts(faults, log.events, ended_ms)
        find = partial(
            find_windows, began_ms=began_ms, ended_ms=ended_ms, unrecorded_ms=unrecorded_ms
        )
        actions = [fault for fault in faults if fault.action not in WITHOUT_EFFECT]
        pauses_ms = load.recorder.pauses_ms if has_load else []
        judgement = self._judgement(verified, states, faults, heal_failure).excluding(pauses_ms)
        skipped = judgement.coverage.skipped
        compared = compare(self.scenario.expect, len(elections), gap_ms, failed, skipped)
        return Results(
            name=self.scenario.name,
            seed=self.seed,
            nodes=self.scenario.nodes,
            folder=self.folder,
            seconds=seconds,
            began_ms=began_ms,
            judgement=judgement,
            contradictions=len(verified.violations),
            writes=verified.summary.writes,
            longest_gap_ms=gap_ms,
            windows=find(operations, actions, log.elections) if has_load else [],
            elections=elections,
            faults=faults,
            healed_s=healed_s,
            expectations=[*compared, *self._commands.expectations],
            shortfall=load.shortfall(seconds),
            has_load=has_load,
            pauses_ms=pauses_ms,
        )

    def _judgement(
        self, verified: Verified, states: States, faults: list[Fault], heal_failure: str
    ) -> Judgement:
        return judge(
            verified,
            states,
            heal_failure=heal_failure,
            near=self._near,
            jobs=self._jobs,
            redis_jobs=self._redis_jobs,
            coverage=coverage_of(plan(self.scenario, self.seed), faults, "the run"),
            has_load=bool(self.scenario.load.clients),
        )


class _Run(ScenarioRun):
    """A run on a temporary cluster."""

    def __init__(
        self, site: TemporaryCluster, scenario: Scenario, seed: int, folder: Path, observer: Printer
    ) -> None:
        super().__init__(site.cluster, scenario, seed, folder, observer)
        self.site = site

    def perform(self) -> Results:
        """Start the cluster, run the load with its faults, and judge the history."""
        load = self.scenario.load
        logs = self.folder / files.LOGS
        try:
            self.observer.begin(self.scenario, self.seed)
            self.site.up(lambda: self._log.start(self.site.events_up_to(self.scenario.last_node)))
            endpoints = self.site.endpoints
            self._queue_load = QueueLoad(load, list(endpoints.values()), seed=self.seed, logs=logs)
            self._job_load = JobLoad(load, endpoints, seed=self.seed, logs=logs)
            with CleanupStack() as undoing:
                undoing.callback(self._job_load.stop)
                self._job_load.start()  # The steps count from when the cache is full.
                results = self._run_load()
        finally:
            self._save_recording()
            shutil.copytree(self.cluster.paths.logs, logs, dirs_exist_ok=True)
        self._save_results(results, "chaos run")
        return results

    def _start_injector(self, undoing: CleanupStack, /) -> FaultInjector:
        undoing.callback(self._queue_load.stop)
        self._queue_load.start()
        return FaultInjector(
            self.cluster,
            random_for_targets(self.seed),
            self.observer.fault,
            self._log.add_fault,
            lambda command: self._commands.start(command, self.site.environment),
            pools={"worker": self._queue_load.workers, "gateway": self._job_load.gateways},
            hold=self._log.hold,
            damaged_nodes=DamagedNodes(self.site, self.observer.say, self._log.add_repair),
        )

    def _drive(self, faults: FaultInjector, load: Workload) -> None:
        drive(
            faults,
            Agenda(self.scenario, plan(self.scenario, self.seed), self._commands),
            began_ms=self._log.zero_ms,
            go_on=partial(self._go_on, load),
            notify=self.observer.say,
        )

    def _heal(self, faults: FaultInjector) -> bool:
        self.observer.say("the last step is done; undoing all faults and starting all nodes")
        view = faults.heal()
        self.observer.say(f"all nodes are ready; {view.leader} leads in term {view.term}")
        return True

    def _end_jobs(self, faults: list[Fault], /) -> None:
        self._jobs = self._queue_load.end()
        self._redis_jobs = self._job_load.end(faults)
