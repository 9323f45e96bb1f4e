"""Injects faults, one after the other, and repairs them.

Each fault has a number and a random stream of its own, so that one can be left out without changing
the others. A fault ends after a while, or at ``stop``; the next one may start before. So a majority
may be down for a time, but data is never lost on a majority.
"""

from collections.abc import Callable, Mapping
from functools import partial, wraps
from random import Random
from typing import NamedTuple, TypeAlias

from raftcache.errors import StorageError
from raftcache.raft.types import ServerId

from ..cluster import SimulatedCluster
from ..gateways.gateway import SimulatedGateway
from ..profile import CALM
from ..world.calls import SimulatedCall
from ..world.network import Links
from ..world.process import Killed
from ..world.scheduler import NORMAL_RATE

INJECTED = "injected"
"""The kind of the events that record faults for a report."""
AGAIN_US = 50_000
"""How long an operator waits before starting a node again that refused to start."""


class FaultInjector:
    """Injects faults into a cluster until it is stopped.

    Args:
        cluster: the cluster.
        seed: determines the faults and their times.
        kinds: the kinds of faults, by the names that profiles use.
    """

    def __init__(
        self, cluster: SimulatedCluster, seed: int | str, kinds: "Mapping[str, Kind]"
    ) -> None:
        self.cluster = cluster
        self.injected: list[tuple[int, str]] = []
        """Number and kind of each fault that had an effect."""
        self.running = True
        self.away_until_us: dict[str, int] = {}
        """The time before which a dead node must stay down, by its name."""
        self.repairs: dict[str, Callable[[], None]] = {}
        """How to restore the files of a dead node that refuses to start with them."""
        self.lost: set[ServerId] = set()
        """The members whose state is lost permanently."""
        self.unreadable = ""
        """The node whose disk has unreadable sectors; "": none yet."""
        self.misplaced: set[str] = set()
        """The nodes that must not start, because their files are incomplete or not their own."""
        self.without_snapshots: set[str] = set()
        """The nodes that lost all their snapshots and must be sent one."""
        self.with_older_snapshot: set[str] = set()
        """The nodes that lost a snapshot, and use an older one."""
        self.former_files: dict[str, tuple[int, dict[str, bytes]]] = {}
        """The state of nodes when they lost it: incarnation, and files by name."""
        self.member_call: SimulatedCall | None = None
        """The last membership change that was requested."""
        self.target = ""
        """The node that was chosen for the last fault, if one was."""
        self.gateways: list[SimulatedGateway] = []
        self.aimed_at: SimulatedGateway | None = None
        """The gateway that the present fault must affect; None: any."""
        self._seed = seed
        self._kinds = kinds
        self._next = 0
        cluster.on_gone = self._on_gone
        if cluster.profile.faults:
            self._wait()

    def stop(self) -> None:
        """Stop injecting faults, and repair everything except nodes that are down."""
        self.running = False
        cluster = self.cluster
        cluster.heal()
        cluster.network.profile = CALM
        cluster.watched.clear()
        for name in cluster.names:
            host = cluster.hosts[name]
            host.clock_rate = NORMAL_RATE
            host.disk.stop_failing()
            host.restore_capacity()
        for process in cluster.running:
            process.crashes_at = None
            process.set_clock(rate=NORMAL_RATE)
            process.end_disk_faults()
            if process.paused:
                cluster.resume(process.name)
        cluster.healed_us = cluster.scheduler.now_us

    def start(self, name: str) -> bool:
        """Start a node that is down; return whether it runs now."""
        host = self.cluster.hosts[name]
        if host.is_running:
            return True
        try:
            process = self.cluster.start(name)
        except Killed:
            return False
        except StorageError as error:
            self.cluster.note(f"{name} does not start: {error}")
            host.disk.kill_process()
            repair = self.repairs.pop(name, None)
            if repair is not None:
                self.cluster.record.faults["damage refused"] += 1
                repair()
            return False
        assert name not in self.misplaced, f"{name} starts with incomplete or foreign files"
        self.repairs.pop(name, None)
        if not self.running:
            process.end_disk_faults()  # After the faults, no node gets a slow disk.
        if name in self.with_older_snapshot and process.is_open:
            self.with_older_snapshot.discard(name)
            lacks = process.recovered.lacks_snapshot
            assert not lacks, f"{name} can't continue from its older snapshot"
        return True

    def aim(self, kind: str, random: Random, gateway: SimulatedGateway, moment: str) -> None:
        """Inject a fault because a gateway has reached a moment."""
        self.cluster.note(f"{gateway.name}: {kind} at {moment}")
        self.aimed_at = gateway
        self._strike(kind, random, point=moment)
        self.aimed_at = None

    # Used by the kinds of faults

    def await_snapshots(self) -> set[str]:
        """Return the nodes that lost all snapshots and have not received one since."""
        for process in self.cluster.running:
            if not process.server.raft.state.needs_snapshot:
                self.without_snapshots.discard(process.name)
        return self.without_snapshots

    def after(self, delay_us: int, action: Callable[[], object]) -> None:
        """Do something later, unless all faults have been ended by then."""

        def act() -> None:
            if self.running:
                action()

        self.cluster.scheduler.after(delay_us, act)

    def at_end(self, random: Random, action: Callable[[], object]) -> None:
        """Do something when the present fault ends."""
        self.after(random.randint(*self.cluster.profile.away_us), action)

    def some_node(self, random: Random) -> str | None:
        """Return a running node, more often the leader than others; None: no node runs."""
        names = [process.name for process in self.cluster.running if not process.paused]
        leader = self.cluster.leader()
        if leader is not None and leader in names and random.random() < 0.4:
            self.target = leader
        else:
            self.target = random.choice(names) if names else ""
        return self.target or None

    def cut(self, random: Random, links: Links) -> None:
        """Cut these links for a while."""
        new = self.cluster.network.cut(links)
        told = " ".join(f"{source}>{target}" for source, target in sorted(new))
        self.cluster.note(f"cut: {told}")
        self.at_end(random, partial(self.cluster.network.restore, new))

    def pause(self, random: Random, name: str, duration_us: int = 0) -> None:
        """Pause a process for this time, or else for as long as faults last."""
        process = self.cluster.process(name)
        self.cluster.pause(name)

        def resume() -> None:
            if process.alive and process.paused:
                self.cluster.resume(name)

        self.after(duration_us or random.randint(*self.cluster.profile.away_us), resume)

    def _wait(self) -> None:
        random = Random(f"{self._seed}/pause/{self._next}")
        self.after(random.randint(*self.cluster.profile.fault_pause_us), self._inject)

    def _inject(self) -> None:
        number = self._next
        profile = self.cluster.profile
        self._next += 1
        if profile.strikes is None or number in profile.strikes:
            random = Random(f"{self._seed}/strike/{number}")
            kind = random.choice(profile.faults)
            self.cluster.note(f"fault {number}: {kind}")
            if self._strike(kind, random):
                self.injected.append((number, kind))
        self._wait()

    def _strike(self, kind: str, random: Random, **details: str) -> bool:
        """Inject a fault; return whether it had an effect."""
        self.cluster.record.event(b"strike")
        self.target = ""
        if self._kinds[kind].inject(self, random) is False:
            return False
        self.cluster.keep_event(INJECTED, action=kind, target=self.target, **details)
        self.cluster.record.faults[kind] += 1
        return True

    def _on_gone(self, name: str) -> None:
        """Schedule a node's restart."""
        lives = self.cluster.hosts[name].lives
        random = Random(f"{self._seed}/operator/{name}/{lives}")
        due_us = self.cluster.scheduler.now_us + random.randint(*self.cluster.profile.away_us)
        self._start_at(name, max(due_us, self.away_until_us.get(name, 0)))

    def _start_at(self, name: str, due_us: int) -> None:
        def start() -> None:
            if not self.start(name):
                self._start_at(name, self.cluster.scheduler.now_us + AGAIN_US)

        self.after(due_us - self.cluster.scheduler.now_us, start)


Inject: TypeAlias = Callable[[FaultInjector, Random], bool | None]
"""Injects the fault once; False: there was no target."""


class Kind(NamedTuple):
    """A kind of fault."""

    inject: Inject
    label: str
    """The fault in plain words; ``{}`` stands for the node that it affects."""


def on_node(fault: Callable[[FaultInjector, Random, str], bool | None]) -> Inject:
    """Let a fault affect some running node, whose name it is called with."""

    @wraps(fault)
    def inject(faults: FaultInjector, random: Random) -> bool | None:
        name = faults.some_node(random)
        return False if name is None else fault(faults, random, name)

    return inject
