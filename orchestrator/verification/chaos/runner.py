"""Runs a scenario: a temporary cluster, a load, faults, the recovery, and the verdict.

However a run ends, every fault is undone, every client stopped and the cluster taken down, in that
order. What was recorded until then stays in the folder of the run.
"""

import io
import shutil
import time
from functools import partial
from pathlib import Path

import msgspec

from raftcache.common.system.lua_package import NO_LUA, has_lua

from ...admin.cluster import endpoints as endpoints_of
from ...errors import BadConfiguration, CheckFailed, OrchestratorError
from ...files import write_private
from ...hosting.lifecycle.cleanup import CleanupStack
from ...hosting.temporary import TemporaryCluster
from ..checker.check import judge as verify
from ..checker.history import Header, History, Operation
from ..checker.linearizability import Budget
from .injection.disk_faults import DiskFaults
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
from .scenario import Scenario, plan, random_for_targets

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
        raise BadConfiguration("load.redis_jobs sends scripts; nothing was started", hint=NO_LUA)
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
        files.write_broken_off(folder, name=scenario.name, seed=seed, why=why)
        raise


class _Run:
    """One run."""

    def __init__(
        self, site: TemporaryCluster, scenario: Scenario, seed: int, folder: Path, observer: Printer
    ) -> None:
        self.site = site
        self.scenario = scenario
        self.seed = seed
        self.folder = folder
        self.observer = observer
        self._log = EventLog(observer.event, observer.election, observer.print_until)
        self._commands = StepCommands()
        self._history = io.BytesIO()
        self._blamed: list[Operation] = []
        """Operations that contradict each other."""
        self._near = NearVerdict()
        self._jobs = QueueVerdict()
        self._redis_jobs = JobVerdict()

    def perform(self) -> Results:
        """Start the cluster, run the load with its faults, and judge the history."""
        try:
            self.observer.begin(self.scenario, self.seed)
            self.site.up(lambda: self._log.start(self.site.events_up_to(self.scenario.last_node)))
            logs = self.folder / files.LOGS
            redis_jobs = JobLoad(self.scenario.load, self.site.endpoints, seed=self.seed, logs=logs)
            with CleanupStack() as undoing:
                undoing.callback(redis_jobs.stop)
                redis_jobs.start()  # The steps count from when the cache is full.
                results = self._run_load(redis_jobs)
        finally:
            self._log.stop()
            events = msgspec.json.Encoder().encode_lines(self._log.events)
            write_private(self.folder / files.HISTORY, self._history.getvalue())
            write_private(self.folder / files.EVENTS, events)
            logs = self.site.cluster.paths.logs
            shutil.copytree(logs, self.folder / files.LOGS, dirs_exist_ok=True)
        files.write(results)
        output = self._commands.output
        write_chaos_report(results, self._log.events, self._blamed, self.scenario.about, output)
        files.write_commands_log(self.folder, output)
        return results

    def _run_load(self, redis_jobs: JobLoad) -> Results:
        """Run the load while the steps are executed, heal the cluster, and judge the history."""
        site = self.site
        commands = self._commands
        began_ms = whole_ms_now()
        began_ns = began_ms * 1_000_000
        header = Header(name=self.scenario.name, started_ns=began_ns, early_ms=EARLY_MS)
        recorder = HistoryRecorder(header, self._history)
        endpoints = list(site.endpoints.values())
        is_redis = self.scenario.load.protocol == "redis"
        servers = [site.cluster.state.redis] if is_redis else endpoints
        load = Workload(self.scenario.load, servers, recorder, seed=self.seed)
        near = NearLoad(self.scenario.load, endpoints, seed=self.seed, began_s=began_ms / 1_000)
        logs = self.folder / files.LOGS
        jobs = QueueLoad(self.scenario.load, endpoints, seed=self.seed, logs=logs)
        pools = {"worker": jobs.workers, "gateway": redis_jobs.gateways}
        chance = random_for_targets(self.seed)
        tell = self.observer.fault
        log = self._log
        run = partial(commands.start, environment=site.environment)
        disks = DiskFaults(site, self.observer.say, log.add_repair)
        faults = FaultInjector(
            site.cluster, chance, tell, log.add_fault, run, pools=pools, hold=log.hold, disks=disks
        )
        with CleanupStack() as undoing:
            undoing.callback(load.stop)
            undoing.callback(near.stop)
            undoing.callback(jobs.stop)
            undoing.callback(faults.undo_all)
            undoing.callback(commands.close)
            log.zero_ms = began_ms
            self.observer.load_started(began_ms)
            load.start()
            near.start()
            jobs.start()
            drive(
                faults,
                plan(self.scenario, self.seed),
                began_ms=began_ms,
                end_ms=self.scenario.duration_ms,
                go_on=partial(self._go_on, load),
                notify=self.observer.say,
            )
            healing_ms = time.monotonic() * 1_000
            failure = self._heal(faults)
            healed_ms = time.monotonic() * 1_000
            commands.wait()
            time.sleep(AFTER_HEAL_SECONDS)
            ended_ms = time.monotonic() * 1_000  # Stopping the clients is no unavailability.
            near.end()
            self._jobs = jobs.end()
            self._redis_jobs = redis_jobs.end(faults.faults)
        load.check()
        self._near = near.verdict()
        healed_s = None if failure else round((healed_ms - healing_ms) / 1_000, 3)
        return self._judge(load, faults.faults, ended_ms, healed_s, failure)

    def _go_on(self, load: Workload, now_ms: float) -> bool:
        load.check()
        self.observer.progress(load.recorder, now_ms / 1_000, self.scenario.duration_ms / 1_000)
        return True

    def _heal(self, faults: FaultInjector) -> str:
        self.observer.say("the last step is done; undoing all faults and starting all nodes")
        try:
            view = faults.heal()
        except CheckFailed as failure:
            self.observer.say(failure.message)
            return failure.message
        self.observer.say(f"all nodes are ready; {view.leader} leads in term {view.term}")
        return ""

    def _judge(
        self,
        load: Workload,
        faults: list[Fault],
        ended_ms: float,
        healed_s: float | None,
        heal_failure: str,
    ) -> Results:
        log = self._log
        recorder = load.recorder
        began_ms = self._log.zero_ms
        failed = count_failed(recorder.operations)
        self.observer.say("the load has ended; every key is read once more")
        members = endpoints_of(self.site.cluster.state)
        read_back(list(members.values()), recorder, READ_BACK_SECONDS_MAX)
        load.read_collections(READ_BACK_SECONDS_MAX)
        states = compare_states(members)
        log.stop()
        self.observer.say(f"{len(recorder.operations):,} operations are checked")
        history = History(recorder.header, tuple(recorder.operations))
        verified = verify(history, Budget(seconds=CHECK_SECONDS_MAX))
        for violation in verified.violations:
            self._blamed += violation.contradiction.operations
        seconds = (ended_ms - began_ms) / 1_000
        elections = [election for election in log.elections if election.won_ms >= began_ms]
        gap_ms = longest_gap_ms(recorder.operations, began_ms, ended_ms)
        record_starts(faults, log.events, ended_ms)
        coverage = coverage_of(plan(self.scenario, self.seed), faults, "the run")
        compared = compare(self.scenario.expect, len(elections), gap_ms, failed, coverage.skipped)
        return Results(
            name=self.scenario.name,
            seed=self.seed,
            nodes=self.scenario.nodes,
            folder=self.folder,
            seconds=seconds,
            began_ms=began_ms,
            judgement=judge(
                verified,
                states,
                heal_failure=heal_failure,
                near=self._near,
                jobs=self._jobs,
                redis_jobs=self._redis_jobs,
                coverage=coverage,
            ),
            contradictions=len(verified.violations),
            writes=verified.summary.writes,
            longest_gap_ms=gap_ms,
            windows=find_windows(
                recorder.operations, faults, log.elections, began_ms=began_ms, ended_ms=ended_ms
            ),
            elections=elections,
            faults=faults,
            healed_s=healed_s,
            expectations=[*compared, *self._commands.expectations],
            shortfall=load.shortfall(seconds),
        )
