"""What a report shows. Times are on the operations' clock, in milliseconds."""

from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from ..checker.history import Operation


class Fault(msgspec.Struct, frozen=True):
    """A fault in words, with its time."""

    from_ms: float
    to_ms: float
    """The same as ``from_ms`` if the fault is over at once, or if its end is not recorded."""
    text: str
    action: str = "fault"
    """Its kind as one word, such as ``kill``."""
    kind: str = ""
    """The kind of fault in several words, if one word is not enough."""
    is_harmless: bool = False
    """Whether this is another step of a scenario, such as a repair."""
    ends_leadership: bool = False
    """Whether the fault removes the leader, or separates it from the majority."""
    waited_ms: float = 0.0
    """How long before ``from_ms`` its step was due, and waited for the cluster."""
    waited_for: str = ""
    starting_ms: float = 0.0
    """How long after ``to_ms`` a node was still starting."""
    course: Sequence[tuple[float, str]] = ()
    """Its damage, its ends for single nodes and links, and its repair, each with a time."""
    caption: str = ""


class Gap(msgspec.Struct, frozen=True):
    """A period without an acknowledged write."""

    from_ms: float
    to_ms: float
    cause: str = ""
    """The faults that were in force, in words."""


class Expectation(msgspec.Struct, frozen=True):
    """A limit that a scenario sets, and what was measured; both as text, with their units."""

    name: str
    limit: str
    measured: str
    met: bool
    output: str = ""
    """The last lines of a command that has failed."""


class LogEntry(msgspec.Struct, frozen=True):
    """An entry in the log of one node."""

    index: int
    term: int
    text: str
    is_committed: bool
    """Whether this node knows that the entry is committed."""


class NodeState(msgspec.Struct, frozen=True, kw_only=True):
    """A node at one step of a lesson."""

    name: str
    role: str
    condition: str
    term: int
    voted_for: str
    log: Sequence[LogEntry]


class LessonStep(msgspec.Struct, frozen=True, kw_only=True):
    """One step of a lesson."""

    at_ms: float | None
    """None: the step belongs to another run."""
    title: str
    text: str
    rule: str
    is_wrong: bool
    """Whether the step breaks that rule."""
    nodes: Sequence[NodeState]
    requests: Sequence[str]
    """The requests of clients since the last step, with their results."""


class Run(msgspec.Struct, frozen=True, kw_only=True):
    """A recorded run."""

    title: str
    about: str = ""
    """The description of the scenario."""
    summary: str = ""
    """What happened, in two sentences; by default they are made from the faults and elections."""
    state: str
    """``ok``, ``violated`` or ``unknown``."""
    sentence: str
    violations: Sequence[str] = ()
    blamed: Sequence[Operation] = ()
    """The operations that contradict each other."""
    facts: Sequence[tuple[str, str]] = ()
    nodes: Sequence[str]
    """The members at the start."""
    began_ms: float
    ended_ms: float
    operations: Sequence[Operation]
    events: Sequence[Mapping[str, Any]]
    faults: Sequence[Fault] = ()
    skipped: Sequence[str] = ()
    """The steps of the scenario that were not executed, each with its reason."""
    gaps: Sequence[Gap] = ()
    unrecorded_ms: Sequence[tuple[float, float]] = ()
    """The periods in which the clients ran without being recorded."""
    longest_gap_ms: float | None = None
    expectations: Sequence[Expectation] = ()
    """A missed expectation makes the verdict red, whatever ``state`` is."""
    output: str = ""
    """What a program printed."""
    steps: Sequence[LessonStep] = ()

    def since(self, at_ms: float) -> float:
        """Return a time as milliseconds since the start."""
        return round(at_ms - self.began_ms, 3)
