"""One node: Raft, the store and the waiting requests, without I/O and clock.

The ``on_`` methods take input, and register the tasks that it needs (``scheduler``).
:meth:`Server.propose_and_replicate` and then :meth:`Server.apply_and_reply` run them, and return
the output. The same code runs in a process (``loop``) and in simulations with virtual time.
"""

from collections import deque
from collections.abc import Callable
from random import Random
from typing import Any, NamedTuple

from raftcache.alarms import too_many_clients
from raftcache.common.formats.key_files import ClientRole
from raftcache.errors import MalformedFrames
from raftcache.metrics import Histogram
from raftcache.operations import ADMIN_OPS, SUBSCRIPTIONS_OP
from raftcache.protocol.join import is_join_frame
from raftcache.protocol.peer import ForwardedRequest, PeerFrame, decode_peer_frame
from raftcache.protocol.refusals import Refused
from raftcache.protocol.requests import request_frame, split_envelope
from raftcache.protocol.senders import AuthenticatedClient
from raftcache.raft import membership, transfer
from raftcache.raft.configuration import server_id_of
from raftcache.raft.core import Raft
from raftcache.raft.messages import AppendEntriesResponse, Message, TimeoutNow
from raftcache.raft.types import RaftOptions, Role, ServerId, TraceEvent
from raftcache.settings import Limits
from raftcache.storage.identity import Identity
from raftcache.storage.recovery import Recovered
from raftcache.store.machine import StateMachine
from raftcache.store.model.commands import Get
from raftcache.transport.fault_injection import LinkFaults

from .access.roles import refusal_of
from .admin import NodeOperations
from .context import NodeContext
from .interfaces import ADMIN_SOCKET, Effects, NodeInfo, Storage
from .leadership.busy_heartbeats import BusyHeartbeats
from .leadership.disk_health import DiskWatch
from .leadership.leader_changes import LeadershipObserver
from .leadership.raft_timers import RaftTimers
from .leadership.read_lease import LeasePolicy, LeaseSetup
from .leadership.readiness import ReadinessTracker
from .leadership.replay import ReplayWatch
from .leadership.transfer import Transfers
from .live_events import LiveEvents, LiveTopic
from .log_thresholds import LogThresholds
from .maintenance.maintenance import Maintenance
from .maintenance.real_time import HostClocks, RealTime
from .membership.changes import MEMBER_OPS, Membership
from .membership.contacts import Contacts
from .membership.peers import Announcement, PeerRegistry
from .memory.evictor import Evictor
from .memory.quota import Quota
from .messages.message_checks import is_plausible
from .messages.outbox import Outgoing
from .messages.pending import TRANSFER_OP, ClientOrigin, Origin, PeerOrigin, Pending
from .monitoring.alarm_log import ALARM_CHECK_MS, AlarmLog
from .monitoring.events import EventBridge, EventSink
from .monitoring.histograms import NodeMetrics
from .raft_driver import RaftDriver
from .requests.decoder import RequestDecoder
from .requests.log_entries import EntryBuilder
from .requests.router import RequestRouter
from .requests.write_barriers import BARRIER_OP
from .restore_check import RestoreCheck
from .retransmissions.forwarded import PROCESS_BITS, DuplicateFilter
from .scheduler import AFTER_SENDING, BEFORE_SENDING, LOG_TIMERS, Task
from .settings_file import SettingsFile
from .snapshots.coordinator import SnapshotCoordinator
from .snapshots.setup import SnapshotSetup
from .startup import log_start
from .status import brief_status_of, status_of, storage_alarms
from .turn_budget import Budget

FORWARDED_BYTES_PER_TURN = 256 * 1024
"""How many bytes of forwarded requests one turn takes. The rest waits for the next turn."""
LEADER_OPS = MEMBER_OPS | {TRANSFER_OP, BARRIER_OP, SUBSCRIPTIONS_OP}
"""Requests about the cluster, not about one node: followers forward them to the leader."""
SLOW_TURN_MS = 20.0
"""A turn of this length is published as an event. It is two ticks by default, and much shorter than
a heartbeat."""


class ServerSetup(NamedTuple):
    """The optional parts of a server, such as real clocks, which a node process supplies.

    The defaults suit a simulation.
    """

    clock: Callable[[], float] | None = None
    """Returns monotonic seconds, for metrics and the budget of a turn."""
    cpu_clock: Callable[[], float] | None = None
    """Returns the processor seconds of the loop, which decide when a snapshot is due."""
    wall_clock: Callable[[], float] | None = None
    sync_times: Histogram | None = None
    """How long the syncs of the log take."""
    client_role: ClientRole | None = "write"
    """The role of all clients on the client socket. None: each has that of its credential."""
    decoder: RequestDecoder | None = None
    """The decoder that the client socket uses to recognise repeated requests."""
    faults: LinkFaults | None = None
    announcement: Announcement | None = None
    """Where a node that nobody manages listens. Such a node also admits new members."""
    live: LiveTopic | None = None
    settings_file: SettingsFile | None = None
    restore_check: RestoreCheck | None = None
    restores_with_peers: bool = False
    alarm_log: AlarmLog | None = None


class Server(NodeContext):
    """One node without its sockets, threads and clock.

    Args:
        info: the identity of the node.
        recovered: the log, term, vote and configuration that the node had on disk.
        store: the state machine, restored from the newest snapshot.
        snapshots: where snapshots are stored, and when they are taken.
        options: Raft's timeouts, in ticks.
        tick_ms: the length of a tick.
        limits: limits for requests and for the cache.
        storage: takes batches; :meth:`on_persisted` says when one is durable.
        random: draws election timeouts.
        publish: takes events.
        leases: when read leases are used, and their clock.
        clocks: measure the time for which the cluster has not run.
        setup: what only a process has.
    """

    is_finished = False

    def __init__(  # noqa: PLR0913 - all are named
        self,
        *,
        info: NodeInfo,
        recovered: Recovered,
        store: StateMachine,
        snapshots: SnapshotSetup,
        options: RaftOptions,
        tick_ms: int,
        limits: Limits,
        storage: Storage,
        random: Random,
        publish: EventSink,
        leases: LeaseSetup,
        clocks: HostClocks,
        setup: ServerSetup = ServerSetup(),  # noqa: B008 - a frozen value
    ) -> None:
        raft = Raft(
            server_id_of(info.node_id, info.incarnation),
            recovered.identity.configuration,
            options=options,
            random=random,
            hard_state=recovered.hard_state,
            entries=recovered.entries,
            snapshot=log_start(recovered),
            trace=self._on_trace,
        )
        raft.state.traces_commits = False
        self._decoder = setup.decoder or RequestDecoder(limits)
        super().__init__(
            info=info,
            limits=limits,
            tick_ms=tick_ms,
            events=EventBridge(publish),
            raft=raft,
            store=store,
            storage=storage,
            budget=Budget(setup.clock, setup.cpu_clock),
            wall_clock=setup.wall_clock,
            faults=setup.faults,
            metrics=NodeMetrics(setup.clock, setup.sync_times),
            on_refused=self._decoder.forget,
            restores_with_peers=setup.restores_with_peers,
        )
        self.client_role = setup.client_role
        self._settings_file = setup.settings_file
        self._alarm_log = setup.alarm_log
        self._alarms_due_ms = 0
        self._random = random
        self._duplicates = DuplicateFilter()
        self._forwarded: deque[tuple[ServerId, ForwardedRequest]] = deque()
        self._first_term = raft.current_term
        self._campaign_ms = 0
        """When the last early election was to begin."""
        self._output = Effects([], [])
        self._now_us = leases.now_us
        self._clocks = clocks
        self._leases = LeasePolicy(self, leases)
        raft.honour_earlier_promise()
        self._create_parts(recovered.identity, snapshots, setup)
        self._assign_tasks()
        self._restore_check = setup.restore_check
        self._check_restore()

    def _create_parts(
        self, identity: Identity, snapshots: SnapshotSetup, setup: ServerSetup
    ) -> None:
        """Create each part after the parts that it needs."""
        random = self._random
        real_time = RealTime(self, self._clocks, snapshots.opened)
        self.maintenance = maintenance = Maintenance(self, self._now_us, real_time)
        self._quota = Quota(self, Evictor(self, maintenance.usage), maintenance.time.present_ms)
        entries = EntryBuilder(self, maintenance, self._quota, random)
        process_id = random.getrandbits(PROCESS_BITS)
        self.router = RequestRouter(
            self, entries, administer=self._administer, process_id=process_id, now_us=self._now_us
        )
        received = (identity.configuration_index, identity.configuration)
        self.peers = PeerRegistry(self, received, self.router.watches)
        if setup.announcement is not None:
            self.peers.announce(setup.announcement)
        self.membership = Membership(self, self.peers, self.router.wait_for_leader)
        self._contacts = Contacts(self)
        self.snapshots = SnapshotCoordinator(self, snapshots, random)
        self._driver = RaftDriver(self, self.router, self.snapshots)
        self.transfers = Transfers(self)
        self.disk = DiskWatch(self, self._driver)
        self.readiness = ReadinessTracker(self)
        self._leadership = LeadershipObserver(self, self.readiness, self.router, self.membership)
        self.operations = NodeOperations(self, self.snapshots, self.status)
        self._timers = RaftTimers(self, maintenance.time, self.readiness)
        self._thresholds = LogThresholds(self, self._driver, snapshots)
        self.on_progress = BusyHeartbeats(self, self._now_us).take_due
        self.live = setup.live and LiveEvents(self, setup.live, self.status, self.readiness)

    def _assign_tasks(self) -> None:
        maintenance = self.maintenance
        self.scheduler.actions |= {
            Task.DISK: self.disk.on_tick,
            Task.REPLAY: ReplayWatch(self).on_tick,
            Task.TICK: self._timers.on_tick,
            Task.CLOCK: maintenance.expiry.on_tick,
            Task.MAINTENANCE: self._maintain,
            Task.KEY_USAGE: maintenance.usage.on_tick,
            Task.DEADLINES: self._check_deadlines,
            Task.SNAPSHOT_TIMERS: self.snapshots.on_tick,
            Task.MEMBERS: self.membership.on_tick,
            Task.CONTACTS: self._contacts.on_tick,
            Task.ELECTION: self._campaign,
            Task.FORWARDED: self._take_forwarded,
            Task.TTL_REFRESH: maintenance.ttl_refresher.on_turn,
            Task.REPLICATE: self._replicate,
            Task.APPLY: self._driver.apply,
            Task.MEMBERSHIP: self.membership.on_turn,
            Task.LEADERSHIP: self._leadership.update,
            Task.TRANSFER: self.transfers.update,
            Task.SNAPSHOTS: self._continue_snapshots,
            Task.PEERS: self._contact_peers,
        }
        if self.live is not None:
            self.scheduler.actions[Task.LIVE_EVENTS] = self.live.on_tick

    def status(self, *, brief: bool = False) -> dict[str, Any]:
        """Return the fields of the reply to ``status``."""
        if brief:
            return brief_status_of(self)
        return status_of(
            self,
            router=self.router,
            peers=self.peers,
            contacts=self._contacts,
            leadership=self._leadership,
            readiness=self.readiness,
            leases=self._leases,
            snapshots=self.snapshots,
            active_alarms=self._check_alarms(),
            disk=self.disk,
        ).fields()

    def _check_alarms(self) -> list[str]:
        """Return the present alarms, and log their changes."""
        self.snapshots.log_repair.check_if_due()
        alarms = [
            *self.peers.alarms(),
            *storage_alarms(self, self.disk),
            *self.snapshots.log_repair.alarms(),
            *self.maintenance.state_checker.alarms,
            *self._quota.alarms.active(),
            *self._check_restore(),
            *self.router.alarms(),
        ]
        if self.has_too_many_clients:
            alarms.append(too_many_clients(self.limits.clients))
        if self._alarm_log is not None:
            self._alarm_log.update(alarms)
            self._alarms_due_ms = self.now_ms + ALARM_CHECK_MS
        return alarms

    def on_ticks_passed(self) -> None:
        """Advance Raft's timers by the ticks that have passed, and schedule due checks of the log.

        The loop need not wake up for this, because each heartbeat causes a turn anyway.
        """
        if self.disk.has_long_write or self._thresholds.take_due():
            self.scheduler.ready.update((Task.TICK, *LOG_TIMERS))
        self._timers.on_ticks_passed()

    def on_client(self, socket: int, frames: list[bytes]) -> None:
        """Take one message from the clients' or the administrators' socket."""
        envelope, body = split_envelope(frames)
        origin = ClientOrigin(socket, envelope)
        try:
            frame = request_frame(envelope, body)
            request = self._decoder.decode(frame)
        except Refused as refused:
            self.refresh_header()
            self.replies.refused(origin, refused)
            return
        pending = Pending(origin, request, frame, self.now_ms + request.timeout_ms)
        if self.client_role is None or request.op in ADMIN_OPS:
            refusal = refusal_of(request, self._role_of(socket, frames[0]))
            if refusal is not None:
                self.refresh_header()
                self.replies.refuse(pending, *refusal)
                return
        self._route(pending)

    def on_client_gone(self, socket: int, client: bytes) -> None:
        """Remove the watches of a client that has disconnected."""
        self.router.watches.remove_client((socket, client))
        self.replies.log.forget_client(socket, client)

    def on_peer_frame(self, data: bytes) -> None:
        """Take one frame from the peers' socket.

        Frames of unknown senders are counted and dropped.
        """
        self.scheduler.wake(Task.REPLICATE)
        if is_join_frame(data):
            self.scheduler.wake(Task.PEERS)
            self.membership.on_frame(data)
            return
        try:
            frame = decode_peer_frame(data)
        except MalformedFrames:
            self.dropped["malformed"] += 1
            return
        if refusal := self._refusal(frame):
            self.dropped[refusal] += 1
            if refusal == "stranger" and self.peers.is_former(frame.source):
                self._queue_forwarded(frame)  # Requests that a former member has forwarded.
            return
        self._leases.on_clock(frame.source, frame.clock_id)
        for message in frame.messages:
            self._take_message(frame.source, message)
        if frame.forwarded:
            self._queue_forwarded(frame)
        for answer in frame.answers:
            self.router.on_forwarded_reply(answer.number, answer.frame)
        self.peers.on_heard(frame.source, frame.reply_to)
        self._contacts.on_heard(frame.source)
        self.maintenance.on_peer_frame(frame)
        if frame.refusals != self.outbox.refusals:
            self._quota.alarms.on_peer_frame(frame)
        if frame.chunks or frame.acks:
            self.snapshots.on_peer_frame(frame)

    def _take_message(self, sender: ServerId, message: Message) -> None:
        to_us = message.source == sender and message.target == self.server_id
        if not (to_us and is_plausible(message)):
            self.dropped["malformed"] += 1
            return
        if self.outbox.sample is not None:
            self.outbox.sample.on_received(message)
        if type(message) is TimeoutNow and self.snapshots.log_repair.is_directory_missing():
            return  # This node would depose the leader, and could not store its own vote.
        self.raft.step(message)
        if type(message) is AppendEntriesResponse:
            self.replies.metrics.on_response(message)

    def on_persisted(self) -> None:
        """Handle a finished write to disk: resume the work that waited for it to be durable."""
        state = self.raft.state
        was_following = (
            state.role is Role.FOLLOWER and state.persisted_hard_state == state.hard_state
        )
        has_written = self._driver.on_persisted()
        # The acknowledgement of a follower is complete: it needs no rule of Raft.
        if not (has_written and was_following):
            self.scheduler.wake(Task.REPLICATE)
        # Other results may have changed the files or the free space.
        if not has_written or state.has_room != self.storage.has_room:
            self.snapshots.log_repair.advance()
            self.scheduler.wake_at_tick(*LOG_TIMERS)

    def on_not_sent(self, outgoing: Outgoing) -> None:
        """Handle a frame that could not be sent. Raft repeats its messages; requests wait."""
        self.router.on_not_sent(outgoing.forwarded)

    def on_peer_gone(self, peer: ServerId) -> None:
        """Record that the process of a peer has ended: nothing listens on its port any more.

        If it was the leader, this node starts an election after a random delay. Waiting for the
        next tick would not separate the nodes, because their ticks may coincide.
        """
        self.scheduler.wake(Task.REPLICATE)
        if self.raft.peer_disconnected(peer) and self._campaign_ms < self.now_ms:
            self._campaign_ms = self.now_ms + self._random.randint(0, self.tick_ms)
            self.scheduler.wake_at(Task.ELECTION, self._campaign_ms)

    def propose_and_replicate(self) -> Effects | None:
        """Run the first tasks of a turn: propose writes, and queue Raft's messages and log writes.

        This usually returns None, and :meth:`apply_and_reply` returns all output. If applying will
        take long, this returns the frames for the peers, so that the caller can send them first.
        """
        self.scheduler.run(BEFORE_SENDING)
        if not self._driver.must_send_first:
            return None
        wants_disk = self._driver.wants_disk
        is_crowded = self.router.is_crowded
        return Effects([], self.outbox.take(), None, wants_disk, is_crowded)

    def apply_and_reply(self) -> Effects:
        """Run the other tasks, such as applying committed entries, and return the output."""
        self._output = output = Effects([], [])
        if self.scheduler.ready:
            self.scheduler.run(AFTER_SENDING)
        output.peer_frames[:0] = self.outbox.take()
        output.replies = self.replies.take()
        output.wants_disk = self._driver.wants_disk
        output.is_crowded = self.router.is_crowded
        return output

    def _on_trace(self, event: TraceEvent) -> None:
        self.events.on_trace(event)
        self.scheduler.wake(Task.LEADERSHIP)
        if event.kind in {"configured", "installed"}:
            self.invalidate_header()

    def _maintain(self) -> None:
        """Do periodic work: reload settings, propose maintenance entries, and check alarms."""
        if self._settings_file is not None:
            self.limits = self._settings_file.renew(self.limits, self.now_ms)
        self._check_restore()
        self.maintenance.on_tick()
        self._quota.follow_limit()
        time = self.maintenance.time
        if time.is_active():
            self._quota.save_job_reserves(time.propose)
            if self._quota.evict_excess(time.propose):
                self.scheduler.wake_at_tick(Task.MAINTENANCE)
        if self._alarm_log is not None and self.now_ms >= self._alarms_due_ms:
            self._check_alarms()

    def _check_restore(self) -> list[str]:
        """Return an alarm if this node was told to restore something, but has other data."""
        if self._restore_check is None:
            return []
        self._restore_check.update(self)
        return self._restore_check.alarms

    def _check_deadlines(self) -> None:
        """Retry the requests that wait, and reply to requests whose deadline has passed."""
        self.refresh_header()
        self.router.retry_waiting()
        self.router.expire(self.now_ms)
        self.operations.on_tick()
        if self.operations.is_idle:
            self.scheduler.wake_at(Task.DEADLINES, self.router.next_deadline_ms)
        else:
            self.scheduler.wake_at_tick(Task.DEADLINES)

    def _campaign(self) -> None:
        """Start an early election. Raft checks whether the leader is still gone."""
        self.raft.campaign_early()
        self.scheduler.wake(Task.REPLICATE)

    def _replicate(self) -> None:
        """Propose the collected writes, and run the rules of Raft."""
        self.maintenance.on_turn()
        self.router.start_turn()
        if not self.is_header_current:
            self.refresh_header()
        # Not `now_ms`: the process may have been paused after that, before it read its input.
        self._driver.run(self._now_us())
        if not self.scheduler.takes_next_tick:
            self._timers.schedule()

    def _continue_snapshots(self) -> None:
        self._output.peer_frames += self.snapshots.turn()

    def _contact_peers(self) -> None:
        self._output.peer_frames[:0] = self.peers.take()
        self._output.endpoints = self.peers.endpoints()
        self._output.non_members = self.peers.non_members

    @property
    def key_count(self) -> int:
        """The number of keys that the node stores."""
        return self.store.key_count

    def on_long_turn(self, turn_ms: float, cpu_ms: float) -> None:
        """Record a turn that was slow or the longest so far. No messages are read during a turn.

        ``turn_ms`` is the elapsed time, and ``cpu_ms`` the processor time of the loop. For the rest
        of the turn, the loop was waiting for a processor or for the GIL.
        """
        self.longest_turn_ms = max(self.longest_turn_ms, turn_ms)
        if turn_ms >= SLOW_TURN_MS:
            self.events.on_slow_turn(self.raft.current_term, turn_ms, cpu_ms)

    def begin_stop(self) -> None:
        """Transfer the leadership, if another voter can take it (thesis §3.10)."""
        self.publish("stopping")
        self.scheduler.wake(Task.REPLICATE)
        target = transfer.best_target(self.raft.state) if self.raft.accepts_proposals else None
        if target is not None:
            self.raft.transfer_leadership(target)

    @property
    def may_stop(self) -> bool:
        """Whether the leadership is transferred and no request waits."""
        is_idle = self.router.is_idle and self.membership.is_idle and not self._forwarded
        return is_idle and not self.raft.is_transferring

    def finish_stop(self) -> Effects:
        """Reply to everything that still waits."""
        while self._forwarded:
            self._take_forwarded()
        self.router.close()
        self.membership.give_up("is stopping")
        self.transfers.give_up(f"{self.info.node_id} is stopping: `status` shows which node leads")
        self.operations.close()
        self.maintenance.real_time.store_if_changed()
        return Effects(self.replies.take(), self.outbox.take())

    def _administer(self, pending: Pending) -> None:
        """Carry out a request about the cluster, as its leader."""
        self.scheduler.wake_at_tick(Task.DEADLINES)
        if pending.request.op == TRANSFER_OP:
            self.transfers.start(pending)
        elif pending.request.op == BARRIER_OP:
            self.router.barriers.add(pending)
        elif pending.request.op == SUBSCRIPTIONS_OP:
            self.router.subscriptions.add(pending)
        else:
            self.membership.start(pending)

    def _role_of(self, socket: int, client: bytes) -> ClientRole | None:
        """Return the role of a client; None if its credential was revoked."""
        if socket == ADMIN_SOCKET:
            return "admin"
        return client.role if isinstance(client, AuthenticatedClient) else self.client_role

    def _route(self, pending: Pending) -> None:
        request = pending.request
        if request.is_own:
            self.refresh_header()
            if request.op in LEADER_OPS:
                self.router.route(pending)
            else:
                self.operations.answer(pending)
                if not self.operations.is_idle:
                    self.scheduler.wake_at_tick(Task.DEADLINES)
        elif self.peers.is_removed:
            self.replies.refuse(pending, "no_leader", self.peers.removed_message)
        elif request.local and request.query is not None:
            self.refresh_header()
            if self.snapshots.is_restoring:
                self.replies.refuse_overloaded(pending, "is installing a snapshot")
                return
            result = self.router.reads.read(request.query)
            self.replies.result(pending, result, age_ms=self.leader_contact_ms)
        # Not `now_ms`: the lease must be valid after the request has arrived.
        elif (
            type(request.query) is not Get
            or self._clocks.since_boot() >= self.maintenance.time.gap_from_s
            or not self.router.reads.answer_at_once(pending, self._now_us())
        ):
            self.router.route(pending)

    def _refusal(self, frame: PeerFrame) -> str:
        """Return what is wrong with the sender or the target of a frame; empty if nothing is."""
        if frame.cluster_id != self.info.cluster_id:
            return "other_cluster"
        if frame.target != self.server_id:
            return "other_target"
        if not membership.may_take_part(self.raft.state, frame.source):
            return "stranger"
        if self.peers.is_second_process(frame.source, frame.reply_to):
            return "copy"
        return ""

    def _queue_forwarded(self, frame: PeerFrame) -> None:
        """Keep forwarded requests until all frames are read.

        Their work must not delay the heartbeats that arrive after them.
        """
        self._forwarded.extend((frame.source, request) for request in frame.forwarded)
        self.scheduler.wake(Task.FORWARDED)

    def _take_forwarded(self) -> None:
        """Take forwarded requests, up to the limit of a turn."""
        left_bytes = FORWARDED_BYTES_PER_TURN
        while self._forwarded and left_bytes > 0:
            source, request = self._forwarded.popleft()
            left_bytes -= len(request.frame)
            self._on_forwarded(source, request)
        if self._forwarded:
            self.scheduler.wake(Task.FORWARDED)

    def _on_forwarded(self, source: ServerId, forwarded: ForwardedRequest) -> None:
        # This request was sent to an earlier process of this node. Do not reply: the outcome is
        # unknown here. The node that forwarded it notices the end of the term.
        if forwarded.term <= self._first_term or not self._duplicates.is_new(
            source, forwarded.number
        ):
            self.dropped["repeated"] += 1
            return
        origin: Origin = PeerOrigin(source, forwarded.number)
        try:
            request = self._decoder.decode(forwarded.frame)
        except Refused as refused:
            self.replies.refused(origin, refused)
            return
        if request.is_own and request.op not in LEADER_OPS:
            # A node answers these operations itself and never forwards them.
            self.dropped["malformed"] += 1
            return
        deadline_ms = self.now_ms + min(forwarded.timeout_ms, request.timeout_ms)
        self.router.route(Pending(origin, request, forwarded.frame, deadline_ms))
