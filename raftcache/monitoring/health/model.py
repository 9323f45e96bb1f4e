"""The judgement of a cluster at one moment. None always means that something is not known."""

from collections.abc import Sequence
from typing import Final, Literal, TypeAlias

import msgspec

Verdict: TypeAlias = Literal["ok", "degraded", "no leader", "no quorum", "down", "unknown"]
Condition: TypeAlias = Literal[
    "ready", "behind", "cut off", "starting", "paused", "down", "removed", "unknown"
]
DiskCondition: TypeAlias = Literal["", "slow", "stalled", "full"]
Writes: TypeAlias = Literal["", "wait", "refused"]
TAKING_OVER: Final = "taking over"
"""The label of a leader that has not committed an entry of its term yet."""
APPLYING: Final = "applying log"
"""The label of any other leader that is not ready yet, and of a follower that replays its log."""
UNHEARD: Final = "not heard"
"""The label of a follower that keeps up, but whose responses do not reach the leader."""


class NodeHealth(msgspec.Struct, frozen=True, kw_only=True):
    """The judgement of one node."""

    id: str
    condition: Condition
    state: str
    """What the node says of itself, or why it does not answer: the word that `status` shows."""
    label: str
    """The condition for people; empty if the node is ready."""
    role: str | None
    term: int | None
    voter: bool
    lag: int | None
    """How many committed entries the node has not applied."""
    alarms: tuple[str, ...]
    client_faults: str
    """The injected faults between the node and its clients, in words; empty if there are none."""
    disk_fault: str = ""
    """The injected fault of its disk, in words; empty if there is none."""
    disk: DiskCondition = ""
    """What the node has noticed of its disk, whether the fault is real or injected."""

    @property
    def word(self) -> str:
        """The condition for a table, or a more exact word if there is one."""
        if self.label in {"no leader", "joining", TAKING_OVER, APPLYING, UNHEARD}:
            return self.label
        if self.disk in {"full", "stalled"} and self.condition in {"ready", "behind"}:
            return f"disk {self.disk}"
        return self.state if self.condition in {"down", "unknown"} else self.condition


class Group(msgspec.Struct, frozen=True):
    """One side of a partition, or the whole cluster."""

    nodes: tuple[str, ...]
    has_quorum: bool


class Link(msgspec.Struct, frozen=True, rename={"source": "from", "target": "to"}):
    """One direction of a link with an injected fault."""

    source: str
    target: str
    is_cut: bool
    text: str


class Health(msgspec.Struct, frozen=True, kw_only=True):
    """The judgement of a cluster."""

    verdict: Verdict
    health: str
    """The verdict for scripts: ``ok``, ``degraded``, ``no quorum`` or ``down``."""
    summary: str
    tolerance: str
    """``may_fail`` in words; empty without a leader."""
    leader: str | None
    """The leader, unless it can't reach a majority."""
    term: int | None
    may_fail: int | None
    """Writes continue after the failure of this many further nodes, whichever they are.

    It is also 0 if too few voters can store writes already.
    """
    voters: int
    quorum: int
    joint: bool
    groups: tuple[Group, ...]
    links: tuple[Link, ...]
    nodes: tuple[NodeHealth, ...]
    warnings: tuple[str, ...] = ()
    """Risks in the use of the cluster, which do not change the verdict."""
    problems: tuple[str, ...] = ()
    """What fails for the users of the cluster, the worst problem first."""
    writes: Writes = ""
    """What happens to a write of new data; empty if nothing is known to stop it."""
    evictions: str = ""
    """The recent evictions in words. They are normal in a cache, so they are not a problem."""
    advice: tuple[str, ...] = ()
    """What to do about the nodes that do not work, in this order."""
    next_command: str = ""
    """The first command in ``advice``, for screens with little room."""

    def headlines(self, queue_problems: Sequence[str]) -> list[str]:
        """Return what a screen says first. Without a leader, no queue can have a worker."""
        lines = [*self.problems, *(queue_problems if self.leader else ()), self.evictions]
        return list(filter(None, lines))

    def node(self, name: str) -> NodeHealth:
        """Return the judgement of one node."""
        return next(node for node in self.nodes if node.id == name)
