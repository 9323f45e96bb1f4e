"""Faults of leaders that need several steps, because random faults rarely combine like this.

A leader is cut off or paused with entries that no other node has. Another leader is elected and
commits entries. Then the former leader returns: either the new leader has failed too, or the former
leader is still cut off and receives reads (§5.4.1, Figures 7 and 8).

Two other faults elect another leader within milliseconds, while the current leader has a read
lease. An election timeout is much longer than a lease, so other faults seldom do that.
"""

from functools import partial
from random import Random

from raftcache.raft.messages import AppendEntriesResponse, RequestVote, TimeoutNow

from ..world.calls import peer_frame
from ..world.network import Links, isolated
from ..world.process import Process
from .injector import FaultInjector
from .link_faults import drop_outgoing

WRITES_MAX = 30
"""The most writes that a leader receives after it can't commit any more."""
POLL_US = 2_000
WAIT_US = 1_500_000
READS = 4
READS_MAX = 40
READ_PAUSE_US = 10_000
LATE_US = 500_000
"""How late a cut-off leader hears anything except the replies to its own messages."""
LEASE_READS = 20
LEASE_READ_PAUSE_US = 4_000
LATE_ELECTION_US = 50_000
"""How late a leader hears of the election that it has asked for."""


class _DeposedLeader:
    """The end of one leader's leadership, and what follows."""

    def __init__(self, faults: FaultInjector, random: Random, former: Process) -> None:
        self._faults = faults
        self._cluster = faults.cluster
        self._random = random
        self._former = former
        self._cuts: Links = set()
        self._disk_hangs = False
        self._is_delayed = False
        self._end_us = faults.cluster.scheduler.now_us + WAIT_US

    def begin(self) -> None:
        """Let no other node hear the leader, and send it writes that only it will have."""
        random = self._random
        former = self._former
        after = self._faults.after
        names = [former.name, *(name for name in self._cluster.names if name != former.name)]
        if random.random() < 0.4 and self._cluster.network.delays is None:
            self._delay_messages()
            after(random.randint(1_000, 40_000), lambda: self._cut(drop_outgoing(names)))
        else:
            self._cut(random.choice((isolated, drop_outgoing))(names))
        pause_us = random.choice((100, 400, 1_500))
        for number in range(random.choice((0, random.randint(1, WRITES_MAX)))):
            after(number * pause_us, self._write)
        if random.random() < 0.3:
            after(random.randint(0, 20_000), self._pause)
        if random.random() < 0.5 and hasattr(former, "writer"):
            # A write then ends after its entries were replaced.
            former.writer.paused = self._disk_hangs = True
        after(POLL_US, self._await_successor)

    def _cut(self, links: Links) -> None:
        self._cuts |= self._cluster.network.cut(links)

    def _write(self) -> None:
        self._cluster.request(
            self._former.name, "set", key="vain", value="hope", timeout_ms=300, forward=False
        )

    def _pause(self) -> None:
        if self._former.alive and not self._former.paused:
            self._cluster.pause(self._former.name)

    def _delay_messages(self) -> None:
        """Delay all messages to the former leader, and keep sending it reads."""
        former = self._former.name
        late_us = self._random.choice(((50_000, 200_000), (100_000, 400_000)))

        def delay_us(target: str, data: bytes) -> int:
            if target != former:
                return 0
            messages = peer_frame(data).messages
            answers = any(isinstance(message, AppendEntriesResponse) for message in messages)
            return self._random.randint(*late_us) if answers else LATE_US

        self._cluster.network.delays = delay_us
        self._is_delayed = True
        _keep_reading(self._faults, former, READS_MAX, READ_PAUSE_US)

    def _await_successor(self) -> None:
        """Wait until another leader has committed something."""
        leader = self._cluster.leader()
        if leader is not None and leader != self._former.name:
            state = self._cluster.process(leader).server.raft.state
            if state.commit_index >= state.term_start_index:
                self._faults.after(self._random.choice((0, 3_000, 40_000)), self._return)
                return
        if self._cluster.scheduler.now_us < self._end_us:
            self._faults.after(POLL_US, self._await_successor)
        else:
            self._return()

    def _return(self) -> None:
        cluster = self._cluster
        random = self._random
        former = self._former
        cluster.record.counts["overthrown"] += 1
        if former.alive and former.paused:
            cluster.resume(former.name)
        ending = random.choice(("kill successor",) * 2 + ("isolate successor", "read", "heal"))
        cluster.note(f"{former.name} is back: {ending}")
        leader = cluster.leader()
        if ending == "read":
            read = partial(_read, self._faults, former.name)
            for _ in range(READS):
                self._faults.after(random.randint(0, 5_000), read)
            self._faults.after(random.randint(5_000, 60_000), self._end)
            return
        if leader is not None and leader != former.name:
            if ending == "kill successor":
                cluster.kill(leader)
            elif ending == "isolate successor":
                others = [name for name in cluster.names if name != leader]
                self._faults.cut(random, isolated([leader, *others]) - self._cuts)
        self._end()

    def _end(self) -> None:
        self._cluster.network.restore(self._cuts)
        if self._is_delayed:
            self._cluster.network.delays = None
        if self._disk_hangs:
            most_us = self._random.choice((2_000, 30_000, 120_000))
            self._faults.after(self._random.randint(0, most_us), self._former.writer.resume)


def depose_leader(faults: FaultInjector, random: Random) -> bool:
    """Cut a leader off with entries of its own, and let it return when another one has led."""
    leader = faults.cluster.leader()
    if leader is None or len(faults.cluster.voters) < 3 or faults.cluster.process(leader).paused:
        return False
    _DeposedLeader(faults, random, faults.cluster.process(leader)).begin()
    return True


def suspect_leader(faults: FaultInjector, random: Random) -> bool:
    """Cut off or pause a leader that answers reads, and tell all others that it has ended."""
    leader = faults.cluster.leader()
    if leader is None:
        return False
    _keep_reading(faults, leader, LEASE_READS, LEASE_READ_PAUSE_US)
    faults.after(random.randint(0, 20_000), partial(_report_as_gone, faults, random, leader))
    return True


def _report_as_gone(faults: FaultInjector, random: Random, leader: str) -> None:
    cluster = faults.cluster
    if cluster.leader() != leader or cluster.process(leader).paused:
        return
    others = [process for process in cluster.running if process.name != leader]
    if random.random() < 0.3:
        faults.pause(random, leader)
    else:
        names = [leader, *(name for name in cluster.names if name != leader)]
        faults.cut(random, random.choice((isolated, drop_outgoing))(names))
    cluster.note(f"all take {leader} for gone")
    server_id = cluster.process(leader).server.server_id
    for process in others:
        if cluster.profile.durability != "memory" and random.random() < 0.25:
            cluster.kill(process.name)  # It forgets what it has promised.
            faults.after(random.randint(100, 1_000), partial(faults.start, process.name))
        else:
            faults.after(random.randint(0, 2_000), partial(process.on_peer_gone, server_id))


def late_transfer(faults: FaultInjector, random: Random) -> bool:
    """Let TimeoutNow arrive late, often after the transfer was given up, and during reads."""
    cluster = faults.cluster
    network = faults.cluster.network
    leader = cluster.leader()
    if leader is None or len(cluster.names) == 1 or network.delays is not None:
        return False
    late_us = random.choice((1_000, 200_000, 300_000))

    def delay_us(target: str, data: bytes) -> int:
        kinds = set(map(type, peer_frame(data).messages))
        if TimeoutNow in kinds:
            return late_us
        return LATE_ELECTION_US if target == leader and RequestVote in kinds else 0

    network.delays = delay_us
    faults.after(late_us + LATE_ELECTION_US, partial(setattr, network, "delays", None))
    target = random.choice([name for name in cluster.names if name != leader])
    _read(faults, leader)
    cluster.request(leader, "leader_transfer", admin=True, to=target, timeout_ms=1_000)
    _keep_reading(faults, leader, LEASE_READS, LEASE_READ_PAUSE_US, max(0, late_us - 20_000))
    return True


def _keep_reading(
    faults: FaultInjector, name: str, count: int, pause_us: int, first_us: int = 0
) -> None:
    for number in range(count):
        faults.after(first_us + number * pause_us, partial(_read, faults, name))


def _read(faults: FaultInjector, name: str) -> None:
    faults.cluster.request(name, "get", key="register-0", timeout_ms=300)
