"""What a run records about each of its steps. Times are CLOCK_MONOTONIC, in milliseconds."""

import math
import time
from typing import Literal, TypeAlias

import msgspec

from raftcache.protocol.fault_rules import DiskRule

from ....admin.observe.view import ClusterView
from ..scenario import FAULTS

RepairOutcome: TypeAlias = Literal[
    "refused", "failed", "postponed", "replacing", "replaced", "recovered"
]


def whole_ms_now() -> int:
    """Return the time as nodes report it. Differences of such times need no rounding."""
    return time.monotonic_ns() // 1_000_000


class Wait(msgspec.Struct, frozen=True):
    """The wait of a step with ``when: ready``."""

    ms: int
    """0: the cluster was ready at once."""
    reason: str
    """What the step waited for last."""
    view: ClusterView | None
    """The cluster when it was ready; None: it never was, or that may be out of date."""


class RepairEvent(msgspec.Struct, frozen=True):
    """Something that has happened to a damaged node after it was started again."""

    at_ms: float
    node: str
    outcome: RepairOutcome
    text: str


class Fault(msgspec.Struct, kw_only=True):
    """One execution of a step."""

    number: int
    line: int
    """Line of the step in the scenario's file."""
    action: str
    selector: str
    planned_ms: int
    """Counted from the start of the load."""
    at_ms: float
    """When the processes got their signal, or the first node applied the fault's rule."""
    caption: str = ""
    targets: list[str] = []
    leader: str | None = None
    """The leader at that time."""
    term: int | None = None
    words: str = ""
    """Description of a fault of links."""
    disk: DiskRule | None = None
    cuts_off_leader: bool = False
    """Whether a fault of links leaves the leader without a majority."""
    skipped: str = ""
    """Why the step was skipped; empty: it was not."""
    failure: str = ""
    """Why the step has ended its sequence early; empty: it has not."""
    is_redundant: bool = False
    """Whether it has changed nothing: a transfer to the leader, a repair that has found nothing to
    repair, or a fault whose effects other faults have had for as long as it has lasted."""
    waited_ms: int = 0
    """How long the step was postponed until the cluster was ready."""
    waited_for: str = ""
    processes: dict[str, str] = {}
    """The state of each target after the step, and later after its end, given all other faults."""
    undone_ms: float | None = None
    """When the processes were restored, or the last running node dropped the fault's rule."""
    ended_ms: dict[str, float] = {}
    """When the fault ended for each process or disk, or for each direction of a link, such as
    ``n1 -> n2``."""
    ended_parts: list["Fault"] = []
    """A copy of the fault for each time that it ended for only some of its nodes or links."""
    is_ended_by_step: bool = False
    """Whether a later step, such as ``start``, has caused its last end."""
    healed: str = ""
    """The links or disks for which the fault has ended last, in words; empty if it ended for all
    links at once."""
    still_disturbed: str = ""
    """The links or disks that other faults still affected at that end, in words."""
    damage: dict[str, str] = {}
    """What was done to the files of each node, in words."""
    repairs: list[RepairEvent] = []
    starting: list[str] = []
    """The nodes that had to start after that. They are known after the run."""
    starting_until_ms: float | None = None
    """Until when one of them was still starting."""
    done_ms: float | None = None
    """When a change of the members or of the leader was complete, or a command or a sleep of a
    sequence has ended."""

    @property
    def until_ms(self) -> float:
        """Until when the fault had an effect, including the start and the repair of its nodes."""
        if self.damage and self.undone_ms is not None:
            return max([self.undone_ms, *(event.at_ms for event in self.repairs)])
        unfinished_ms = math.inf if self.action in FAULTS else self.at_ms
        return self.starting_until_ms or self.undone_ms or self.done_ms or unfinished_ms
