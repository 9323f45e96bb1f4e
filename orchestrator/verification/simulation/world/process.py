"""One process of a node: the product's server and log, from start to end.

It implements the interface through which ``raftcache.node.turn`` reads sockets, with lists and the
scheduler instead. The process may crash at each *point* that it reports: around each input, before
and after each frame and reply is sent, around each write and sync, and before each change to a
file. Everything that it had not sent by then is lost.
"""

from collections import deque
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from random import Random
from typing import Any, NamedTuple, Protocol

from raftcache.common.process.progress import listen_to_progress
from raftcache.errors import DiskFailed, StateLost
from raftcache.node.interfaces import Effects, NodeInfo, OpenedState
from raftcache.node.join.joiner import Joiner, draw_claim
from raftcache.node.join.without_state import JoinTarget
from raftcache.node.leadership.read_lease import LeaseSetup
from raftcache.node.maintenance.real_time import HostClocks
from raftcache.node.messages.outbox import Outgoing
from raftcache.node.monitoring.events import EventBridge
from raftcache.node.scheduler import Task
from raftcache.node.server import Server
from raftcache.node.snapshots.setup import SnapshotSetup
from raftcache.node.startup import (
    DataDirectory,
    open_data_directory,
    restore_store,
    start_incarnation,
)
from raftcache.node.turn import LATE_ROUNDS_MAX, take_turn
from raftcache.protocol.join import JoinAnswer
from raftcache.raft.types import ServerId
from raftcache.storage.memory import MemoryLog
from raftcache.storage.recovery import Recovered
from raftcache.storage.wal import WalBatch

from ..profile import Profile
from .disk import SimulatedDisk
from .io_threads import SimulatedWorker, SimulatedWriter
from .patches import take_decoded_bytes
from .process_history import ProcessHistory
from .scheduler import Clock, Scheduler, Trace

PEER_FRAMES_PER_TURN = 200
REQUESTS_PER_TURN = 1_000
STOP_MS = 1_000
EXIT_STOPPED = 0
EXIT_DEFECT = 70
EXIT_DISK_FAILED = 74


class Killed(Exception):  # noqa: N818 - an event, not an error of anybody's
    """The process crashes at this point."""


class World(Protocol):
    """The environment of a process."""

    scheduler: Scheduler
    record: Trace
    watched: dict[str, list[Callable[["Process", Any], None]]]
    """The callbacks for each point that processes report."""

    def on_open(self, process: "Process", opened: OpenedState) -> Callable[[list[WalBatch]], None]:
        """Called with the recovered state; returns what to call with newly durable batches."""

    def on_event(self, name: str, kind: str, fields: dict[str, Any]) -> None:
        """Called with each published event."""

    def send_to_peer(self, name: str, peer: str, frame: bytes) -> bool:
        """Send a frame; return False if there is no connection."""

    def send_bulk(self, name: str, peer: str, frame: bytes) -> None:
        """Send a chunk of a snapshot. Its loss is not reported."""

    def send_to_client(self, name: str, socket: int, envelope: list[bytes], reply: bytes) -> None:
        """Send a reply."""

    def on_turn(self, process: "Process") -> None:
        """Called after each turn."""

    def on_exit(self, process: "Process", defect: Exception | None) -> None:
        """Called when the process has ended."""


class NodeEnvironment(NamedTuple):
    """What a process finds on its host."""

    directory: DataDirectory
    disk: SimulatedDisk
    join_target: JoinTarget | None
    """The nodes to ask for a place if there is no state; None: the node doesn't start then."""
    clock_rate: int
    """The rate of its clock, in thousandths."""
    clock_id: int
    clocks: HostClocks


class SimulatedMemoryLog(MemoryLog):
    """A log in memory that reports its writes like one on a disk."""

    def __init__(self, on_durable: Callable[[list[WalBatch]], None]) -> None:
        super().__init__(lambda: None)
        self._on_durable = on_durable

    def submit(self, batch: WalBatch) -> int:
        """Add a batch; return its ticket."""
        self._on_durable([batch])
        return super().submit(batch)


class Process:
    """A node process.

    Args:
        world: its environment.
        environment: what it finds on its host.
        random: for election timeouts, and delays of disk and loop.
        profile: the speed of everything.

    Raises:
        StorageError: the node can't start.
    """

    server: Server
    """Set when :attr:`is_open`; before, the node asks to join."""
    recovered: Recovered
    """Likewise."""
    writer: SimulatedWriter
    """Likewise, unless the state is kept in memory."""

    def __init__(
        self, world: World, environment: NodeEnvironment, random: Random, profile: Profile
    ) -> None:
        self.name = environment.directory.node_id
        self.history = ProcessHistory()
        self.alive = True
        self.is_open = False
        """True when there is a server: after recovery, or when the node has joined."""
        self.exit_code: int | None = None
        self.endpoints: Mapping[str, str] = {}
        """The endpoint to which the node is connected, by peer."""
        self.paused = False
        self.stopping = False
        self.crashes_at: Callable[[str], bool] | None = None
        """Called with the name of each point; returns whether the process crashes there."""
        self.crashes_host = False
        """Whether the host loses its power when the process crashes at a point."""
        self.ticks = 0
        """How many ticks the server has counted."""
        self.heard: dict[str, int] = {}
        """The tick of the last frame from each node."""
        self.requests_taken: set[bytes] = set()
        """The requests that the node has received."""
        self.clock = Clock(world.scheduler, environment.clock_rate)
        self.outputs: deque[Callable[[], None]] = deque()
        """What the last turn has not sent yet."""
        self.storage: SimulatedWriter | MemoryLog | None = None
        self.last_change = ""
        """The last change to the disk, as ``call path``."""
        self.random = random
        self.profile = profile
        self.worker = SimulatedWorker(self)
        self._world = world
        self._environment = environment
        self._mark = self.name.encode()
        self._peer_frames: list[bytes] = []
        self._requests: list[tuple[int, list[bytes]]] = []
        self._gone: list[ServerId] = []
        self._has_results = False
        self._turn_is_due = False
        self._suspended: list[Callable[[], object]] = []
        """The steps that wait for the end of a pause."""
        self._busy_until_us = 0
        """Until then the loop is busy with its last iteration."""
        self._stop_deadline_ms = 0
        self._timers = 0
        self._due_ms = 0
        self._senders: set[str] = set()
        """The nodes whose frames have arrived since the last turn."""
        environment.disk.before_change = self._before_change
        self._target = self._open_or_join()
        self._target.start(self.clock.now_ms())
        self._set_timer()

    def _open_or_join(self) -> Server | Joiner:
        environment = self._environment
        try:
            return self._open(open_data_directory(environment.directory))
        except StateLost as lost:
            if environment.join_target is None:
                raise
            claim = draw_claim(self.random)
            return Joiner(
                info=self._info(0),
                target=environment.join_target._replace(why=str(lost), claim=claim),
                tick_ms=self.profile.tick_ms,
                limits=self.profile.limits(),
                events=EventBridge(partial(self._world.on_event, self.name)),
            )

    def _open(self, opened: OpenedState) -> Server:
        """Create the server from recovered or empty state."""
        profile = self.profile
        self.recovered = opened.recovered
        on_durable = self._world.on_open(self, opened)
        if opened.wal is None:
            self.storage = SimulatedMemoryLog(on_durable)
        else:
            self.storage = self.writer = SimulatedWriter(opened.wal, self, on_durable)
        self.server = Server(
            info=self._info(opened.recovered.identity.incarnation),
            recovered=opened.recovered,
            store=restore_store(opened),
            snapshots=SnapshotSetup(
                opened,
                runner=self.worker,
                log_bytes=profile.snapshot_log_bytes,
                kept=profile.snapshots_kept,
                quick_start=profile.quick_start,
                sizes=profile.sizes(),
            ),
            options=profile.options(),
            tick_ms=profile.tick_ms,
            limits=profile.limits(),
            storage=self.storage,
            random=self.random,
            publish=partial(self._world.on_event, self.name),
            leases=LeaseSetup(profile.read_lease, self._environment.clock_id, self.clock.now_us),
            clocks=self._environment.clocks,
        )
        self.is_open = True
        return self.server

    def _info(self, incarnation: int) -> NodeInfo:
        directory = self._environment.directory
        return NodeInfo(
            cluster="simulated",
            cluster_id=directory.cluster_id,
            node_id=self.name,
            incarnation=incarnation,
            durability=directory.durability,
            build="simulated",
            pid=1,
        )

    def on_peer_frame(self, frame: bytes) -> None:
        """Receive a frame from a peer."""
        if self.alive:
            self._world.record.event(self._mark + frame)
            self._peer_frames.append(frame)
            self._wake()

    def hear(self, source: str) -> None:
        """Record a frame of a node. The next turn adds the ticks that were slept through."""
        self.heard[source] = self.ticks
        self._senders.add(source)

    def on_client(self, socket: int, frames: list[bytes]) -> None:
        """Receive a request. A dead process never answers."""
        if self.alive:
            self._world.record.event(self._mark + frames[-1])
            self._requests.append((socket, frames))
            self.requests_taken.add(frames[-1])
            self._wake()

    def on_peer_gone(self, peer: ServerId) -> None:
        """Report that a peer's port is closed."""
        self.guarded(lambda: self._gone.append(peer))
        self._wake()

    def request_stop(self) -> None:
        """Do what SIGTERM does: transfer the leadership, answer all requests, exit."""
        self.stopping = True
        self._wake()

    def kill(self) -> None:
        """Crash now, between two events."""
        self._exit(None, None)

    def pause(self) -> None:
        """Pause, as SIGSTOP does; input is queued."""
        self.paused = True

    def resume(self) -> None:
        """Continue, as SIGCONT does."""
        self.paused = False
        suspended, self._suspended = self._suspended, []
        for action in suspended:
            self.guarded(action)
        self._turn_is_due = False
        self._wake()

    def after(self, delay_us: int, action: Callable[[], object]) -> None:
        """Run a step of this process later."""
        self._world.scheduler.after(delay_us, partial(self.guarded, action))

    def guarded(self, action: Callable[[], object]) -> None:
        """Run a step of this process. Its exceptions end the process."""
        if not self.alive:
            return
        if self.paused:
            self._suspended.append(action)
            return
        try:
            action()
        except Killed:
            self._exit(None, None)
        except DiskFailed:
            self._exit(EXIT_DISK_FAILED, None)
        except Exception as defect:  # noqa: BLE001 - as in main: the cluster decides
            self._exit(EXIT_DEFECT, defect)

    def point(self, name: str, detail: Any = None) -> None:
        """Report a point, and crash there if requested."""
        if self.crashes_at is not None and self.crashes_at(name):
            raise Killed(name)
        for callback in self._world.watched.get(name, ()):
            callback(self, detail)

    def _exit(self, code: int | None, defect: Exception | None) -> None:
        if self.alive:
            self.alive = False
            self.exit_code = code
            self._world.on_exit(self, defect)

    def _before_change(self, call: str, path: str) -> None:
        self.point(f"disk {call}", path)
        self.last_change = f"{call} {path}"

    def on_disk(self) -> None:
        """Report that the writer or the worker has a result."""
        self._world.record.event(b"disk " + self._mark)
        self._has_results = True
        self._wake()

    def end_disk_faults(self) -> None:
        """Let writer and worker continue, at normal speed."""
        if isinstance(self.storage, SimulatedWriter):
            self.storage.end_faults()
        self.worker.resume()

    def set_clock(self, *, rate: int | None = None, jump_ms: int = 0) -> None:
        """Change the clock's rate, or let it jump ahead."""
        self.clock.set(rate=rate, jump_ms=jump_ms)
        self._set_timer()  # The present timer has the old clock.

    def _wake(self) -> None:
        if not self._turn_is_due and self.alive:
            self._turn_is_due = True
            delay_us = self.random.randint(*self.profile.turn_us)
            delay_us = max(delay_us, self._busy_until_us - self._world.scheduler.now_us)
            self.after(delay_us, self._turn)

    def _set_timer(self) -> None:
        """Wake the loop when its next step is due, and no longer at the former time."""
        self._timers += 1
        number = self._timers
        self._due_ms = self._target.scheduler.due_ms

        def wake() -> None:
            if number == self._timers:
                self._due_ms = 0
                self._wake()

        self.after(self.clock.wait_us(self._due_ms), wake)

    def _turn(self) -> None:
        """Run one iteration of the loop, with the code of ``raftcache.node.turn``."""
        self._turn_is_due = False
        target = self._target
        target.now_ms = self.clock.now_ms()
        self.point("turn")
        if self.stopping and self._stop_deadline_ms == 0:
            self._stop_deadline_ms = target.now_ms + STOP_MS
            target.begin_stop()
        with listen_to_progress(self._on_progress):
            take_turn(target, self)
        if self.is_open:
            self._world.on_turn(self)
        self._end_turn(target)

    def _on_progress(self) -> None:
        """Send the heartbeats that are due in the middle of a turn."""
        self.point("progress")
        if frames := self._target.on_progress():
            self.outputs.extend(partial(self._send, outgoing) for outgoing in frames)
            self._send_outputs()

    def _end_turn(self, target: Server | Joiner) -> None:
        """Stop, continue as a new member, or schedule the next turn."""
        if isinstance(target, Joiner) and target.granted is not None and not self.stopping:
            self._become_member(target.granted)
        elif self.stopping and (target.may_stop or target.now_ms >= self._stop_deadline_ms):
            self.carry_out(target.finish_stop())
            if self.storage is not None:
                self.storage.close(clean=True)
            self._exit(EXIT_STOPPED, None)
        elif target.scheduler.ready or self._peer_frames or self._requests:
            self._wake()
        elif target.scheduler.due_ms != self._due_ms:
            self._set_timer()

    def _become_member(self, granted: JoinAnswer) -> None:
        """Start as the new member, as ``main`` does."""
        self._target = self._open(start_incarnation(self._environment.directory, granted))
        self._target.start(self.clock.now_ms())
        self._wake()

    # The interface for ``raftcache.node.turn``

    def has_results(self) -> bool:
        """Return whether writer or worker have results; a disk failure ends the process."""
        has_results, self._has_results = self._has_results, False
        if has_results and self.storage is not None and self.storage.failure is not None:
            raise self.storage.failure
        return has_results

    def deliver_results(self) -> None:
        """Deliver the worker's results."""
        self.worker.deliver()
        self.point("disk heard")

    def peer_frames(self, *, is_late: bool) -> Iterator[bytes]:
        """Yield the frames from peers; the process may crash after each."""
        most = PEER_FRAMES_PER_TURN * (LATE_ROUNDS_MAX if is_late else 1)
        frames, self._peer_frames = self._peer_frames[:most], self._peer_frames[most:]
        for frame in frames:
            yield frame
            self.point("frame", frame)

    def requests(self) -> Iterator[tuple[int, list[bytes]]]:
        """Yield the requests from clients; the process may crash after each."""
        most = REQUESTS_PER_TURN
        requests, self._requests = self._requests[:most], self._requests[most:]
        for socket, request in requests:
            yield socket, request
            self.point("request", request)

    def gone(self) -> list[ServerId]:
        """Return the peers that are known to have ended, and count the ticks of this turn."""
        scheduler = self._target.scheduler
        self.ticks += scheduler.take_ticks(Task.PROCESS)
        self.heard |= dict.fromkeys(self._senders, self.ticks)
        self._senders.clear()
        if Task.TICK in scheduler.ready:
            self._world.record.event(b"tick " + self._mark)
            self.point("tick")
        gone, self._gone = self._gone, []
        return gone

    def carry_out(self, effects: Effects) -> None:
        """Send frames and replies, one by one; the process may crash or pause in between."""
        self.point("turned", effects)
        if effects.endpoints is not None:
            self.endpoints = effects.endpoints
        # In the order in which ``raftcache.node.loop`` sends.
        for outgoing in effects.peer_frames:
            self.outputs.append(partial(self._send_bulk if outgoing.bulk else self._send, outgoing))
        self.outputs.extend(partial(self._reply, *reply) for reply in effects.replies)
        busy_us = take_decoded_bytes() * self.profile.cpu_ns_per_byte // 1_000
        if busy_us:
            self._busy_until_us = self._world.scheduler.now_us + busy_us
            self.after(busy_us, self._send_outputs)
        else:
            self._send_outputs()

    def _send_outputs(self) -> None:
        """Send everything; after a pause, continue with the rest."""
        while self.outputs:
            if self.paused:
                self._suspended.append(self._send_outputs)
                return
            self.outputs.popleft()()

    def _send(self, outgoing: Outgoing) -> None:
        self.point("send", outgoing.frame)
        if self._world.send_to_peer(self.name, outgoing.peer, outgoing.frame):
            self.point("sent", outgoing.frame)
        else:
            self._target.on_not_sent(outgoing)

    def _send_bulk(self, chunk: Outgoing) -> None:
        self.point("send bulk", chunk.frame)
        self._world.send_bulk(self.name, chunk.peer, chunk.frame)

    def _reply(self, socket: int, envelope: list[bytes], reply: bytes) -> None:
        self.point("reply", reply)
        self._world.send_to_client(self.name, socket, envelope, reply)
        self.point("replied", reply)
