"""A cluster in one process and thread, with virtual time. A run depends only on its seed.

Every node runs the product's server and log, on a simulated disk. The methods match the commands
for a real cluster: start, kill, stop, pause, resume, heal. Time passes only in ``run_ms``
and ``run_until``.
"""

from collections import Counter
from collections.abc import Callable
from random import Random
from typing import Any, Protocol

import msgspec

from raftcache.node.interfaces import ADMIN_SOCKET, CLIENT_SOCKET, OpenedState
from raftcache.protocol.join import is_join_frame
from raftcache.raft.configuration import Member, bootstrap_configuration
from raftcache.storage.wal import WalBatch

from .invariants.bounds import Bounds
from .invariants.durable_log import DurableLog
from .invariants.safety import Checks
from .profile import CALM, Profile
from .world.calls import SimulatedCall, call_number, decode_reply, describe_frame, request_frames
from .world.disk import SimulatedDisk
from .world.host import SimulatedHost, member_at, newest_snapshot
from .world.network import Network
from .world.process import Killed, Process
from .world.scheduler import Scheduler, Trace

FRESH_READS = ("get", "range", "collection_read")
"""Linearizable reads, unless they ask for ``local``."""
NOTICE_US = 5_000
"""How long a connection to a dead process still accepts frames."""
RECONNECTS = 3
"""How often a node checks a lost connection."""


class Connection(Protocol):
    """A lasting connection of a gateway to a node."""

    def on_reply(self, reply: bytes) -> None:
        """Called with each reply of the node."""

    def on_exit(self, process: Process) -> None:
        """Called when the process of any node has ended."""


class SimulatedCluster:
    """A simulated cluster.

    Args:
        seed: determines everything random.
        profile: the speed and the faults of the environment.
        verbose: keep a line for each message.
    """

    def __init__(self, seed: int | str, profile: Profile = CALM, *, verbose: bool = False) -> None:
        self.seed = seed
        self.profile = profile
        self.scheduler = Scheduler()
        self.random = Random(f"{seed}/world")
        self.record = Trace(self.scheduler, verbose=verbose)
        self.network = Network(
            self.scheduler, f"{seed}/network", profile, self.record, self._deliver_to_peer
        )
        self.network.on_cuts = self._keep_cuts
        self.calls: dict[int, SimulatedCall] = {}
        self.connections: dict[bytes, Connection] = {}
        """The connections of gateways, by their routing ids."""
        self.published: Counter[tuple[str, str]] = Counter()
        """How many events of each kind each node has published."""
        self.events: list[dict[str, Any]] | None = None
        """The published events and the faults, for a report; None: they are not kept."""
        self.members_changed = False
        self.healed_us = 0
        """When the last fault ended: all clocks and links were in order, and no process paused."""
        self.on_defect: Callable[[str, Exception], None] | None = None
        """Called when a node ends because of a defect; None: the run fails then."""
        self.on_gone: Callable[[str], None] = lambda _: None
        """Called when a node's process has ended."""
        self.watched: dict[str, list[Callable[[Process, Any], None]]] = {}
        self._detection = Random(f"{seed}/detection")
        self._bounds = Bounds(profile.sizing()) if profile.disk_share else None
        self._retired: set[str] = set()
        numbers = range(1, profile.nodes + profile.learners + 1)
        members = tuple(map(member_at, numbers))
        self.learners = [member.node_id for member in members[profile.nodes :]]
        """The names of the permanent learners."""
        configuration = msgspec.structs.replace(
            bootstrap_configuration(members),
            voters=tuple(sorted(member.server_id for member in members[: profile.nodes])),
            learners=tuple(sorted(member.server_id for member in members[profile.nodes :])),
        )
        self.checks = Checks(configuration, self.scheduler, profile)
        self.hosts: dict[str, SimulatedHost] = {}
        for number in numbers:
            host = SimulatedHost(number, profile)
            host.bootstrap(configuration)
            self.hosts[host.member.node_id] = host
            self.checks.durable[host.member.node_id] = DurableLog(host.newest_snapshot)

    @property
    def names(self) -> list[str]:
        """The names of all nodes that were not retired, sorted."""
        return sorted(self.hosts.keys() - self._retired)

    @property
    def voters(self) -> list[str]:
        """The same without the permanent learners."""
        return [name for name in self.names if name not in self.learners]

    @property
    def running(self) -> list[Process]:
        """The processes of members, paused ones included."""
        return [process for process in self.alive if process.is_open]

    @property
    def alive(self) -> list[Process]:
        """All processes, including processes that ask to join."""
        processes = (self.hosts[name].process for name in self.names)
        return [process for process in processes if process is not None and process.alive]

    def process(self, name: str) -> Process:
        """Return a node's running process."""
        process = self.hosts[name].process
        assert process is not None, f"{name} was never started"
        assert process.alive, f"{name} is dead"
        return process

    # Commands

    def up(self) -> "SimulatedCluster":
        """Start every node that is not running."""
        for name in self.names:
            if not self.hosts[name].is_running:
                self.start(name)
        return self

    def start(self, name: str) -> Process:
        """Start a node with the data on its disk.

        Raises:
            StorageError: its data directory can't be used.
            Killed: it crashed at a point during the start.
        """
        host = self.hosts[name]
        assert not host.is_running, f"{name} runs already"
        host.lives += 1
        random = Random(f"{self.seed}/{name}/{host.lives}")
        self._keep_process(name, "running")
        try:
            host.process = Process(self, host.environment(self.scheduler), random, self.profile)
        except Killed:
            host.disk.kill_process()
            self.note(f"{name} died while it started")
            raise
        finally:
            if not host.is_running:
                self._keep_process(name, "ended")
        self._keep_cuts()
        return host.process

    def kill(self, name: str, *, power: bool = False) -> None:
        """Kill a node's process; with ``power``, its host loses its page cache too."""
        self.process(name).kill()
        if power:
            self.cut_power(name)

    def cut_power(self, name: str) -> None:
        """Cut the power of a host without a process; some unsynced data may survive."""
        host = self.hosts[name]
        assert not host.is_running, f"{name} runs"
        host.disk.crash(Random(f"{self.seed}/{name}/{host.lives}/cut"))
        host.boot_id = f"after life {host.lives}"
        host.booted_ms = self.scheduler.true_ms
        self.note(f"{name} lost power")

    def sleep(self, duration_ms: int) -> None:
        """Suspend all hosts. Their monotonic clocks stand still."""
        self.note(f"all hosts sleep for {duration_ms} ms")
        self.scheduler.slept_ms += duration_ms

    def step_wall_clock(self, name: str, step_ms: int) -> None:
        """Set the wall clock of a host forward or back."""
        self.note(f"{name}: its wall clock steps by {step_ms} ms")
        self.hosts[name].wall_offset_ms += step_ms

    def stop(self, name: str) -> None:
        """Send SIGTERM."""
        self.note(f"{name} is told to stop")
        self.process(name).request_stop()

    def pause(self, name: str) -> None:
        """Send SIGSTOP."""
        self.note(f"{name} is paused")
        self._keep_process(name, "paused")
        self.process(name).pause()

    def resume(self, name: str) -> None:
        """Send SIGCONT."""
        self.note(f"{name} goes on")
        self._keep_process(name, "running")
        self.process(name).resume()
        self._keep_cuts()

    def heal(self) -> None:
        """Restore all links."""
        self.note("all links are mended")
        self.network.heal()

    # Clients

    def request(
        self, node: str, op: str, *, json: bool = False, admin: bool = False, **fields: Any
    ) -> SimulatedCall:
        """Send a request to a node, over a new connection."""
        frames = request_frames(len(self.calls) + 1, {"op": op, **fields}, json=json)
        call = self.send(node, frames, socket=ADMIN_SOCKET if admin else CLIENT_SOCKET)
        call.timeout_ms = fields.get("timeout_ms", fields.get("wait_ms", call.timeout_ms))
        call.is_fresh_read = op in FRESH_READS and fields.get("read") != "local"
        return call

    def send(self, node: str, frames: list[bytes], *, socket: int = CLIENT_SOCKET) -> SimulatedCall:
        """Send any frames to a node; the first one is the routing id."""
        number = len(self.calls) + 1
        call = SimulatedCall(number, node, socket, frames, self.scheduler.now_us)
        self.calls[number] = call

        def arrive() -> None:
            host = self.hosts[node]
            if host.process is not None and host.process.alive:
                call.life = host.lives
                call.floor_rev = self.checks.newest_rev
                host.process.on_client(socket, frames)

        self.scheduler.after(self.random.randint(*self.profile.delay_us), arrive)
        return call

    def ask(self, node: str, op: str, *, within_ms: int = 10_000, **fields: Any) -> dict[str, Any]:
        """Send a request, and let time pass until the reply; return it."""
        call = self.request(node, op, **fields)
        self.run_until(lambda: call.done, within_ms=within_ms)
        return call.reply

    # Time

    def run_ms(self, duration_ms: int) -> None:
        """Let time pass."""
        self.scheduler.run_us(duration_ms * 1_000)

    def run_until(self, condition: Callable[[], bool], *, within_ms: int = 10_000) -> int:
        """Let time pass until ``condition`` holds; return the milliseconds."""
        begun_ms = self.scheduler.now_ms
        while not condition():
            waited_ms = self.scheduler.now_ms - begun_ms
            assert waited_ms <= within_ms, self.explain(f"not within {within_ms} ms")
            assert self.scheduler.step(), self.explain("nothing happens any more")
        return self.scheduler.now_ms - begun_ms

    def leader(self) -> str | None:
        """Return the leader of the latest term that has one; None: there is none."""
        leaders = [
            (process.server.raft.current_term, process.name)
            for process in self.running
            if process.server.raft.is_leader
        ]
        return max(leaders)[1] if leaders else None

    def elect(self, *, within_ms: int = 10_000) -> str:
        """Let time pass until all nodes have applied a leader's whole log; return its name."""
        self.run_until(self.is_settled, within_ms=within_ms)
        leader = self.leader()
        assert leader is not None
        return leader

    def is_settled(self) -> bool:
        """Return whether the leader and all running nodes have applied the same, complete log."""
        leader = self.leader()
        if leader is None or self.process(leader).server.raft.state.holds_reads:
            return False
        state = self.process(leader).server.raft.state
        return state.commit_index == state.log.last_index >= state.term_start_index and all(
            process.server.store.last_applied == state.commit_index
            and process.server.raft.current_term == state.current_term
            and process.server.raft.state.leader_id == state.server_id
            for process in self.running
        )

    # Trace

    def note(self, line: str) -> None:
        """Add a line to the trace."""
        self.record.note(line)

    def explain(self, what: str) -> str:
        """Return a failure's message, with the seed, the profile and the end of the trace."""
        return "\n".join([f"seed {self.seed}: {what}", repr(self.profile), *self.record.lines])

    def digests(self) -> dict[str, int]:
        """Return the digest of each running node's state."""
        return {process.name: process.server.store.digest() for process in self.running}

    # Called by processes

    def on_open(self, process: Process, opened: OpenedState) -> Callable[[list[WalBatch]], None]:
        """Check the state that a process has recovered; return what records its later writes."""
        name = process.name
        recovered = opened.recovered
        self.checks.on_start(
            name,
            recovered,
            self.hosts[name].newest_snapshot
            if opened.wal is not None
            else lambda: newest_snapshot(opened.files.names(opened.directory)),
        )
        self.note(
            f"{name}#{recovered.identity.incarnation} starts: base={recovered.base} "
            f"+{len(recovered.entries)} {recovered.hard_state}"
        )
        return self.checks.durable[name].add

    def on_event(self, name: str, kind: str, fields: dict[str, Any]) -> None:
        """Count a published event, and add it to the trace."""
        self.published[name, kind] += 1
        self.keep_event(kind, node=name, **fields)
        self.note(f"{name} {kind} " + " ".join(f"{key}={value}" for key, value in fields.items()))

    def keep_event(self, kind: str, **fields: Any) -> None:
        """Keep an event, if they are kept."""
        if self.events is not None:
            self.events.append({"t_ms": self.scheduler.now_us / 1_000, "kind": kind, **fields})

    def _keep_process(self, name: str, state: str) -> None:
        """Keep a change of a process. Its end or pause comes after the events of its last turn."""
        at_us = self.scheduler.now_us + (0 if state == "running" else 0.5)
        self.keep_event("process", node=name, state=state, t_us=at_us)

    def _keep_cuts(self) -> None:
        """Keep the events with which the nodes of a real cluster would report their cut links."""
        for process in self.alive if self.events is not None else ():
            rules = [
                {"peer": peer, "direction": direction, "drop": 1.0}
                for source, target in sorted(self.network.cuts)
                for own, peer, direction in ((source, target, "out"), (target, source, "in"))
                if own == process.name
            ]
            if not process.paused:
                self.keep_event("fault_set", node=process.name, rules=rules)

    def send_to_peer(self, name: str, peer: str, frame: bytes) -> bool:
        """Send a frame to the endpoint that the sender uses for this peer.

        Return False if there is none, or its process is known to have ended.
        """
        if not is_join_frame(frame):
            self.checks.on_frame(self.process(name), frame)
        target = self._peer_host(name, peer)
        if target is None:
            return False
        if not target.is_running and self.scheduler.now_us - target.died_us >= NOTICE_US:
            return False
        self.network.send(name, target.member.node_id, frame)
        return True

    def send_bulk(self, name: str, peer: str, frame: bytes) -> None:
        """Send a chunk of a snapshot. Its loss is not reported."""
        target = self._peer_host(name, peer)
        if target is not None and target.is_running:
            self.network.send(name, target.member.node_id, frame, bulk=True)

    def _peer_host(self, name: str, peer: str) -> SimulatedHost | None:
        """Return the host that listens at the endpoint which a node uses for this peer."""
        endpoint = self.process(name).endpoints.get(peer)
        hosts = self.hosts.values()
        return next((host for host in hosts if host.member.peer_endpoint == endpoint), None)

    def send_to_client(self, name: str, socket: int, envelope: list[bytes], reply: bytes) -> None:
        """Send a reply to the client with the routing id in the envelope."""
        if (connection := self.connections.get(envelope[0])) is not None:
            self.checks.on_reply(self.process(name), decode_reply(reply), None)
            connection.on_reply(reply)
            return
        call = self.calls[call_number(envelope)]
        assert (call.node, call.socket) == (name, socket), "a reply leaves where the request came"
        assert envelope == call.frames[: len(envelope)], "the envelope comes back as it was"
        decoded = decode_reply(reply)
        self.checks.on_reply(self.process(name), decoded, call)

        def arrive() -> None:
            call.replies.append(decoded)
            assert len(call.replies) == 1, self.explain(f"a request got two answers: {call}")
            self.record.event(reply)
            if call.on_answer is not None:
                call.on_answer(call)

        self.scheduler.after(self.random.randint(*self.profile.delay_us), arrive)

    def on_turn(self, process: Process) -> None:
        """Check the invariants."""
        self.checks.on_turn(process, lambda: self.running)
        if self._bounds is not None:
            self._bounds.on_turn(process, self.hosts[process.name].disk)

    def on_exit(self, process: Process, defect: Exception | None) -> None:
        """Release the process's resources; a defect fails the run unless it is expected."""
        host = self.hosts[process.name]
        host.died_us = self.scheduler.now_us
        self.checks.on_death(process)
        host.disk.kill_process()
        for connection in self.connections.values():
            connection.on_exit(process)
        self.note(f"{process.name} is gone: exit {process.exit_code}")
        self._keep_process(process.name, "ended")
        if process.crashes_host and process.exit_code is None:
            self.cut_power(process.name)
        if process.is_open:
            for witness in self.running:
                if self._detection.randrange(1000) < self.profile.detect:
                    self._report_exit(witness, process)
        if defect is None:
            self.on_gone(process.name)
        elif self.on_defect is None:
            what = str(defect) if isinstance(defect, AssertionError) else repr(defect)
            raise AssertionError(self.explain(f"{process.name}: {what}")) from defect
        else:
            self.on_defect(process.name, defect)

    def _report_exit(self, witness: Process, gone: Process) -> None:
        """Report an ended process to another node, as their hosts' network stack would."""
        link = (witness.name, gone.name)
        peer = gone.server.server_id

        def reconnect() -> None:
            # A restarted process listens again, and a cut link reports nothing.
            is_back = self.hosts[gone.name].process is not gone
            if not is_back and link not in self.network.cuts and peer in witness.endpoints:
                witness.on_peer_gone(peer)

        delay_us = self._detection.randint(*self.profile.detect_us)
        for number in range(RECONNECTS):
            self.scheduler.after(delay_us + number * self.profile.tick_ms * 1_000, reconnect)

    def _deliver_to_peer(self, source: str, target: str, data: bytes) -> None:
        process = self.hosts[target].process
        if self.record.verbose:
            self.record.message(f"{source} -> {target}  {describe_frame(data)}")
        if process is not None:
            process.hear(source)
            process.on_peer_frame(data)

    def retire(self, name: str) -> None:
        """Remove a host, with its process if there is one."""
        if self.hosts[name].is_running:
            self.kill(name)
        self._retired.add(name)
        self.note(f"{name} is taken away")


def let_join(cluster: SimulatedCluster) -> SimulatedCluster:
    """Let every host ask to join if it has no state; return the cluster."""
    for host in cluster.hosts.values():
        others = [peer.member for peer in cluster.hosts.values() if peer is not host]
        host.join_peers = [member.peer_endpoint for member in others]
    return cluster


def new_host(cluster: SimulatedCluster) -> Member:
    """Add a host without state, whose process asks to join; return its member.

    The cluster assigns its incarnation.
    """
    host = SimulatedHost(1 + max(int(name[1:]) for name in cluster.names), cluster.profile)
    cluster.hosts[host.member.node_id] = host
    let_join(cluster)
    return host.member


def is_quiet(cluster: SimulatedCluster) -> bool:
    """Return whether there is a leader, and no membership change is planned or in progress."""
    leader = cluster.leader()
    if leader is None:
        return False
    raft = cluster.process(leader).server.raft
    planned = any(member.change for member in raft.state.configuration.members)
    return (
        not planned
        and not raft.change_in_progress
        and raft.state.configuration == cluster.checks.configuration
    )


def wipe(cluster: SimulatedCluster, name: str) -> None:
    """Delete everything on the disk of a host without a process."""
    host = cluster.hosts[name]
    assert not host.is_running, f"{name} runs"
    host.disk = SimulatedDisk(host.disk.capacity_bytes)
    cluster.note(f"{name} lost its disk")
