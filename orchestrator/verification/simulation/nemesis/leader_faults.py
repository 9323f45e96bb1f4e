"""A fault of leaders that needs several steps, because random faults rarely combine like this.

A leader is cut off or paused with entries that no other node has. Another one is elected and
commits entries. Then the former leader returns: either the new one has failed too, or the former
one is still cut off and receives reads (§5.4.1, Figures 7 and 8).
"""

from random import Random

from raftcache.raft.messages import AppendEntriesResponse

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
        random, former, after = self._random, self._former, self._faults.after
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
        """Delay all that it hears, and keep sending it reads."""
        former, random = self._former.name, self._random
        late_us = random.choice(((50_000, 200_000), (100_000, 400_000)))

        def delay_us(target: str, data: bytes) -> int:
            if target != former:
                return 0
            messages = peer_frame(data).messages
            answers = any(isinstance(message, AppendEntriesResponse) for message in messages)
            return random.randint(*late_us) if answers else LATE_US

        self._cluster.network.delays = delay_us
        self._is_delayed = True
        for number in range(READS_MAX):
            self._faults.after(number * READ_PAUSE_US, self._read)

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
        cluster, random, former = self._cluster, self._random, self._former
        cluster.record.counts["overthrown"] += 1
        if former.alive and former.paused:
            cluster.resume(former.name)
        ending = random.choice(("kill successor",) * 2 + ("isolate successor", "read", "heal"))
        cluster.note(f"{former.name} is back: {ending}")
        leader = cluster.leader()
        if ending == "read":
            for _ in range(READS):
                self._faults.after(random.randint(0, 5_000), self._read)
            self._faults.after(random.randint(5_000, 60_000), self._end)
            return
        if leader is not None and leader != former.name:
            if ending == "kill successor":
                cluster.kill(leader)
            elif ending == "isolate successor":
                others = [name for name in cluster.names if name != leader]
                self._faults.cut(random, isolated([leader, *others]) - self._cuts)
        self._end()

    def _read(self) -> None:
        self._cluster.request(self._former.name, "get", key="register-0", timeout_ms=300)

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
    if leader is None or len(faults.cluster.names) < 3 or faults.cluster.process(leader).paused:
        return False
    _DeposedLeader(faults, random, faults.cluster.process(leader)).begin()
    return True
