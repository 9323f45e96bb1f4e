"""The course of a run: fill the cache, inject faults and take backups, read everything back."""

import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from typing import Any, NamedTuple

from benchmarks.peers.report import describe_host
from orchestrator.errors import OrchestratorError
from orchestrator.hosting.config.cluster_file import parse_spec
from orchestrator.hosting.config.spec import Spec
from orchestrator.hosting.render.sizes import disk_bytes, disk_gib, memory_bytes
from orchestrator.hosting.temporary import NODES, TemporaryCluster
from orchestrator.verification.chaos.jobs.consumer_group import ConsumerGroup
from orchestrator.verification.chaos.jobs.gateways import GATEWAYS, Gateways
from orchestrator.verification.chaos.jobs.large_transactions import LargeTransactions
from orchestrator.verification.chaos.scenario import JOB_DATABASE
from orchestrator.verification.checker.consumer_group import check_consumer_group
from orchestrator.verification.checker.large_transactions import check_large_transactions
from raftcache.errors import RequestError
from raftcache.settings import KIB, MIB

from . import backups, volumes
from .backlog import REFUSALS, Backlog
from .clients import HOLDERS, PATIENCE_SECONDS, WATCHERS, Holder, Holders, Watcher, Worker, Writer
from .collector import Collector
from .consumer_group import StreamConsumer, StreamProducer
from .findings import Findings
from .jobs import Jobs
from .result import Fault, Result
from .transactions import TransactionWriter
from .usage import Meter

PROGRESS_SECONDS = 10.0
ROUND_SECONDS = 1_200.0
"""The duration of one round of faults. A shorter run has a single round, which is scaled down."""
CONNECTIONS_PER_CLIENT = 3
"""A client's connections to one node: for calls, for the session, and for a watch."""
SPARE_CONNECTIONS = 20
"""The connections for the gateways, and for the commands that control the cluster."""
PROGRESS = (
    *("writes", "locks held", "events watched"),
    *("collection elements written", "job elements pushed", "large transactions"),
)
"""The counters that must rise during each fault."""
CACHE_BYTES_PER_KEY = 2 * KIB
"""A fourth of the mean size of a value: most writes evict keys, and some overwrite one."""


class Step(NamedTuple):
    """A fault, which lasts for a share of a round."""

    kind: str
    role: str
    share: float


ROUND = (
    Step("killed", "follower", 0.2),
    Step("paused", "leader", 0.05),
    Step("killed", "leader", 0.0),
    Step("paused", "follower", 0.1),
    Step("killed", "leader", 0.2),
)
CALM_SHARE = 0.08
"""The share of a round before each fault."""


class Failed(Exception):  # noqa: N818 - the violation is in the findings
    """A violation was found, so the run ends."""


def settings_of(cache: str, more: str) -> str:
    """Return the lines of cluster.yaml. A node that crashes stays down, so that it is noticed."""
    jobs = f"never_evict: [{JOB_DATABASE}], max_job_percent: 50"
    section = f"max_bytes: {cache}, eviction: volatile-lru, {jobs}"
    return f"cache: {{{section}}}\nrestart: never\n{more}".strip()


def run(settings: str, *, seconds: float, writers: int, mount: bool) -> Result:
    """Start a cluster, and run the workload against it."""
    clients = CONNECTIONS_PER_CLIENT * (writers + HOLDERS + WATCHERS) + SPARE_CONNECTIONS
    all_settings = f"{settings}\nlimits: {{clients: {clients}}}"
    spec = parse_spec(all_settings.encode(), "the settings").spec
    with ExitStack() as stack:
        mounted = stack.enter_context(volumes.mounted(NODES if mount else 0, disk_gib(spec)))
        temporary = stack.enter_context(TemporaryCluster(shape=f"{settings}\n", clients=clients))
        temporary.up()
        if mount:
            volumes.move_data(temporary.cluster, mounted)
            temporary.up()
        gateways = Gateways(temporary.endpoints, temporary.cluster.paths.logs)
        stack.enter_context(closing(gateways)).start()
        soak = Soak(temporary, gateways, spec, seconds, writers)
        soak.carry_out()
        if soak.findings.violations:
            temporary.keep = True
            print(f"the logs of the nodes are in {temporary.cluster.paths.logs}", file=sys.stderr)
        return soak.result(all_settings, disk_gib(spec) if mount else None)


@contextmanager
def _running(workers: Sequence[Worker]) -> Iterator[None]:
    for worker in workers:
        worker.start()
    try:
        yield
    finally:
        for worker in workers:
            worker.stopping.set()
        for worker in workers:
            worker.join()


class Soak:
    """One run against a cluster that is up."""

    def __init__(
        self,
        temporary: TemporaryCluster,
        gateways: Gateways,
        spec: Spec,
        seconds: float,
        writers: int,
    ) -> None:
        self.findings = findings = Findings()
        self._cluster = cluster = temporary.cluster
        self._backup_file = temporary.folder / "backup"
        self._seconds = seconds
        self._meter = Meter(
            cluster, findings, seconds, memory=memory_bytes(spec), disk=disk_bytes(spec)
        )
        endpoints = cluster.client_endpoints
        holders = Holders()
        keys = spec.cache_bytes // CACHE_BYTES_PER_KEY // writers + 1
        self._writers = [Writer(endpoints, findings, f"w{n}/", keys) for n in range(writers)]
        self._gateways = gateways
        self._jobs = Jobs(gateways, findings, spec.cache_bytes)
        self._collectors = [
            Collector(gateways.connect(name, db), findings, spec.cache_bytes, expiring=not db)
            for name, db in zip(GATEWAYS, (0, JOB_DATABASE), strict=True)
        ]
        self._transactions = transactions = LargeTransactions()
        self._group = group = ConsumerGroup()
        producer, consumer = (gateways.connect(name, JOB_DATABASE) for name in GATEWAYS)
        self._backlog = Backlog(producer, consumer, findings)
        self._workers: list[Worker] = [
            *self._writers,
            *self._collectors,
            *self._jobs.pushers,
            *(
                TransactionWriter(gateways.connect(name, JOB_DATABASE), findings, transactions)
                for name in GATEWAYS
            ),
            StreamProducer(gateways.connect(GATEWAYS[0], JOB_DATABASE), findings, group),
            *(
                StreamConsumer(gateways.connect(name, JOB_DATABASE), findings, group)
                for name in GATEWAYS
            ),
            *(Holder(endpoints, findings, holders) for _ in range(HOLDERS)),
            *(Watcher(endpoints, findings, writer.prefix) for writer in self._writers[:WATCHERS]),
        ]
        self._faults: list[Fault] = []
        self._backups: list[float] = []

    def carry_out(self) -> None:
        """Run to the end, or to the first violation."""
        try:
            with self._measured():
                with closing(self._gateways.connect(GATEWAYS[0], JOB_DATABASE)) as connection:
                    self._group.create(connection)
                with _running([self._backlog, *self._jobs.poppers]):
                    self._await_more(REFUSALS, 0)
                    self._apply_load()
                    self._await_deliveries()
                self._read_back()
        except Failed:
            pass
        except (OrchestratorError, RequestError, subprocess.TimeoutExpired) as error:
            self.findings.violation(f"{type(error).__name__}: {error}")
        finally:
            for worker in (*self._workers, self._backlog, *self._jobs.poppers):
                worker.close()
            for failure in self._gateways.stop():
                self.findings.violation(failure)
            self._backup_file.unlink(missing_ok=True)

    def result(self, settings: str, volume_gib: int | None) -> Result:
        """Return what was measured."""
        return Result(
            host=describe_host(),
            settings=settings,
            volume_gib=volume_gib,
            seconds=self._meter.seconds,
            interval_seconds=self._meter.interval_seconds,
            counts=dict(self.findings.counts()),
            faults=self._faults,
            backups=self._backups,
            memory=self._meter.memory,
            disk=self._meter.disk,
            violations=self.findings.violations,
        )

    @contextmanager
    def _measured(self) -> Iterator[None]:
        threads = [self._meter, threading.Thread(target=self._show_progress, daemon=True)]
        for thread in threads:
            thread.start()
        try:
            yield
        finally:
            self._meter.stopping.set()
            for thread in threads:
                thread.join()
            self._meter.sample()

    def _apply_load(self) -> None:
        with _running(self._workers):
            self._await("the cache is full", lambda: self._node_count("evictions") > 0)
            self._inject_faults()
            self._await("a key expires", lambda: self._node_count("expiries") > 0)

    def _await_deliveries(self) -> None:
        """Wait for the last elements. If some are missing, the final check names them."""
        with suppress(Failed):
            self._await("all job elements are popped", self._jobs.are_delivered)

    def _read_back(self) -> None:
        """Check all data. The gateways restart first, which requeues unacknowledged pops."""
        self._cluster.wait("ready", seconds=PATIENCE_SECONDS)
        for writer in self._writers:
            writer.read_all(PATIENCE_SECONDS)
        for collector in self._collectors:
            collector.read_all()
        self._backlog.drain()
        self._gateways.restart()
        self._jobs.check()
        with closing(self._gateways.connect(GATEWAYS[0], JOB_DATABASE)) as connection:
            self._transactions.observe(connection)
            self._group.drain(connection)
        self.findings.count("stream entries delivered", self._group.history.count_delivered())
        for violation in (
            *check_large_transactions(self._transactions.history),
            *check_consumer_group(self._group.history),
        ):
            self.findings.violation(violation)

    def _inject_faults(self) -> None:
        """Keep to the timetable where possible. On a slow host, the run takes longer."""
        rounds = max(1, round(self._seconds / ROUND_SECONDS))
        round_seconds = self._seconds / rounds
        due = 0.0
        for step in ROUND * rounds:
            due += CALM_SHARE * round_seconds
            self._sleep_until(due)
            self._inject(step, step.share * round_seconds)
            due += step.share * round_seconds
        self._await_clients()
        self._back_up()
        self._sleep_until(self._seconds)

    def _inject(self, step: Step, seconds: float) -> None:
        """Take one node away, take a backup without it, and let it catch up."""
        cluster = self._cluster
        meter = self._meter
        view = cluster.wait("ready", seconds=PATIENCE_SECONDS)
        name = next(
            n.name for n in view.nodes if (n.name == view.leader) == (step.role == "leader")
        )
        self._say(f"{name}, a {step.role}, is {step.kind} for {seconds:.0f} s")
        meter.sample()
        fault = Fault(step.kind, name, step.role, began=meter.seconds)
        self._faults.append(fault)
        (cluster.kill if step.kind == "killed" else cluster.pause)(name, wait=False)
        if seconds:
            self._await_clients()
            self._back_up()
            self._sleep_until(fault.began + seconds)
        fault.ended = meter.seconds
        if step.kind == "killed":
            cluster.start(name, seconds=PATIENCE_SECONDS)
        else:
            cluster.resume(name)
        self._await_catch_up(name)
        fault.catch_up = round(meter.seconds - fault.ended, 1)
        self._say(f"{name} has caught up after {fault.catch_up} s")

    def _await_catch_up(self, name: str) -> None:
        """Wait until the log of a node has caught up.

        Its status is not enough: after a pause, a node reports that it is ready until it receives
        newer messages.
        """
        committed = max(self._of_nodes("commit").values(), default=0)
        self._await(
            f"{name} catches up", lambda: self._of_nodes("applied").get(name, 0) >= committed
        )
        self._cluster.wait("ready", seconds=PATIENCE_SECONDS)

    def _back_up(self) -> None:
        counters = {writer.counter.key: writer.counter.value for writer in self._writers}
        self._backups.append(self._meter.seconds)
        file = self._backup_file
        failure = backups.save(self._cluster, file) or backups.check(file, counters)
        if failure is not None:
            self.findings.violation(failure)
            raise Failed
        self._say(f"a backup of {file.stat().st_size / MIB:,.0f} MiB is valid")

    def _await_clients(self) -> None:
        """Wait until each kind of client has made progress."""
        before = self.findings.counts()
        for kind in PROGRESS:
            self._await_more(kind, before[kind])
        self._cluster.wait("leader", seconds=PATIENCE_SECONDS)

    def _await_more(self, kind: str, than: int) -> None:
        self._await(f"there are more {kind}", lambda: self.findings.counts()[kind] > than)

    def _of_nodes(self, field: str) -> dict[str, Any]:
        """Return a field of the status of each node that answers."""
        nodes = self._cluster.status().nodes
        return {node.name: node.status[field] for node in nodes if node.status}

    def _node_count(self, name: str) -> int:
        return max((int(counts[name]) for counts in self._of_nodes("counts").values()), default=0)

    def _await(self, what: str, condition: Callable[[], bool]) -> None:
        deadline = time.monotonic() + PATIENCE_SECONDS
        while not condition():
            if time.monotonic() > deadline:
                self.findings.violation(f"not within {PATIENCE_SECONDS:.0f} s: {what}")
            self._sleep_until(self._meter.seconds + 0.2)

    def _sleep_until(self, seconds: float) -> None:
        if self.findings.failed.wait(max(0.0, seconds - self._meter.seconds)):
            raise Failed

    def _show_progress(self) -> None:
        meter = self._meter
        before = 0
        while not meter.stopping.wait(PROGRESS_SECONDS):
            counts = self.findings.counts()
            rate = (counts["bytes written"] - before) / MIB
            before = counts["bytes written"]
            self._say(
                f"{counts['writes']:,} writes, {rate / PROGRESS_SECONDS:.1f} MiB/s; peaks: "
                f"memory {meter.memory.peak_mib:,} of {meter.memory.formula_mib:,.0f} MiB, "
                f"disk {meter.disk.peak_mib:,} of {meter.disk.formula_mib:,.0f} MiB"
            )

    def _say(self, text: str) -> None:
        minutes, seconds = divmod(int(self._meter.seconds), 60)
        print(f"{minutes:3}:{seconds:02}  {text}", file=sys.stderr, flush=True)
