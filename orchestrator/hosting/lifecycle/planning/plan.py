"""The plan of `up`: its steps, and the edits that it leaves out."""

from collections.abc import Sequence
from enum import StrEnum, auto
from typing import Self

import msgspec

from ....errors import BadConfiguration, OrchestratorError
from ...config.spec import Spec
from ...folder.restart_advice import Remedy
from ...folder.state import ClusterState
from ..differences import AppliedSetting, Comparison


class Action(StrEnum):
    """The kinds of steps, in the order in which `up` executes them."""

    WRITE_FILE = auto()
    REACH_SUPERVISOR = auto()
    KILL_LEFTOVERS = auto()
    AWAIT_STOP = auto()
    REPAIR_MOVE = auto()
    CHECK_RECOVERY = auto()
    UNDO_CHANGE = auto()
    WIPE = auto()
    RESET = auto()
    MOVE = auto()
    CREATE = auto()
    START = auto()
    RESUME = auto()
    EVICT = auto()
    RESTART_STUCK = auto()
    FINISH_CHANGE = auto()
    START_GATEWAY = auto()
    RESTART_GATEWAY = auto()
    STOP_GATEWAY = auto()
    ADD = auto()
    RESTART = auto()


class Step(msgspec.Struct, frozen=True):
    """One step of a plan."""

    action: Action
    description: str
    """Words that can follow "would", such as ``restart n1``."""
    nodes: list[str] = []


class Refusal(msgspec.Struct, frozen=True):
    """Something that `up` does not do, with the reason and the ways to get it done."""

    reason: str
    remedies: list[Remedy]
    """Alternatives, of which the first is recommended."""
    settings: list[str] = []
    """The edited settings that do not come into force; empty if no edit is the cause."""
    error_class: type[OrchestratorError] = BadConfiguration

    @classmethod
    def of(cls, error: OrchestratorError, settings: Sequence[str] = ()) -> Self:
        """Convert the error of a check that `up` shares with other commands."""
        return cls(error.message, [Remedy(effect=error.hint)], list(settings), type(error))

    @property
    def hint(self) -> str:
        """The remedies as text."""
        return "\nor:  ".join(map(str, self.remedies))

    @property
    def warning(self) -> str:
        """The reason, with the remedies indented below it."""
        return "\n  ".join([f"{self.reason};", *self.hint.splitlines()])


def error_of(refusals: list[Refusal]) -> OrchestratorError:
    """Return one error with the reasons of all refusals, and the remedies of the first.

    The other remedies may only work once the first problem is solved.
    """
    first = refusals[0]
    return first.error_class("\n".join(refusal.reason for refusal in refusals), hint=first.hint)


class Plan(msgspec.Struct, frozen=True, kw_only=True):
    """What `up` is going to do."""

    state: ClusterState
    """The cluster with its new name and addresses, but without the nodes to add."""
    spec: Spec
    """The settings of cluster.yaml, with the timings of slow motion."""
    steps: list[Step]
    changes: list[AppliedSetting]
    """The settings that the steps bring into force."""
    left_out: list[Refusal]
    """The edits that the steps do not apply."""
    refusals: list[Refusal]
    """The reasons why `up` fails. It still cleans up after an interrupted command first."""
    warnings: list[str]
    comparison: Comparison
    """The outdated builds and settings of the running processes, before any step has run."""
    may_change: bool
    """Whether `up` first repairs or finishes an interrupted command, and then plans again."""
    may_cure: bool
    """Whether `up` should watch for stuck nodes, because it may restart them with new settings."""

    def has(self, action: Action) -> bool:
        """Return whether the plan has a step of this kind."""
        return any(step.action is action for step in self.steps)

    def nodes(self, *actions: Action) -> list[str]:
        """Return the nodes of the steps of these kinds."""
        return [name for step in self.steps if step.action in actions for name in step.nodes]

    @property
    def first(self) -> bool:
        """Whether this start creates the cluster."""
        return self.has(Action.CREATE)

    @property
    def to_start(self) -> list[str]:
        """The nodes that have no process."""
        return self.nodes(Action.START)

    @property
    def running(self) -> list[str]:
        """The nodes that have a process."""
        return [node.name for node in self.state.nodes if node.name not in self.to_start]

    @property
    def missing_nodes(self) -> int:
        """The number of nodes to add, because cluster.yaml was edited."""
        return len(self.nodes(Action.ADD))

    @property
    def actual_spec(self) -> Spec:
        """The settings with the number of nodes after `up`, which may differ from the file's."""
        return msgspec.structs.replace(self.spec, nodes=len(self.state.nodes) + self.missing_nodes)
