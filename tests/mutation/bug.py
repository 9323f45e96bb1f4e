"""The description of a bug, and how a test plants it."""

import builtins
import dis
from dataclasses import dataclass
from types import CodeType
from typing import Self

from orchestrator.verification.demo.lessons.planting import Edit, PlantingFailed, function_of, plant

__all__ = ["Bug", "Edit", "Planted", "PlantingFailed", "bug", "in_gateway"]

_NOT_SIMULATED = (
    "raftcache.gateway.transports",
    *(f"raftcache.gateway.redis.{package}." for package in ("chunking", "pubsub", "scripts")),
)
"""The simulated clients of gateways use no TLS, large commands, subscriptions or scripts."""


@dataclass(frozen=True)
class Bug:
    """One mistake.

    Attributes:
        name: what the changed program does wrong, in a few words; unique.
        rule: the rule that it breaks, with the section of the Raft paper or thesis if there is one.
        edits: the changes.
        world: the simulator's profile that is most likely to find it.
    """

    name: str
    rule: str
    edits: tuple[Edit, ...]
    world: str = "swarm"

    @property
    def area(self) -> str:
        """The package that it changes, such as ``raft``."""
        return self.edits[0].target.split(".")[1]

    @property
    def is_simulated(self) -> bool:
        """Whether the simulator runs the code that it changes."""
        return not self.edits[0].target.startswith(_NOT_SIMULATED)


def bug(name: str, rule: str, *edits: Edit, world: str = "swarm") -> Bug:
    """Return a bug; this takes fewer lines than the class itself."""
    return Bug(name, rule, edits, world)


def in_gateway(target: str, old: str, new: str) -> Edit:
    """Return an edit whose target is relative to the package of the Redis gateway."""
    return Edit(f"raftcache.gateway.redis.{target}", old, new)


class Planted:
    """A bug in the running program, until :meth:`remove` or the end of a ``with`` block."""

    def __init__(self, bug: Bug) -> None:
        with plant(bug.name, bug.edits) as planted:
            _check_names(bug)
            self.remove = planted.pop_all().close

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.remove()


def _check_names(bug: Bug) -> None:
    """A NameError would be noticed at once, and would say nothing about the intended mistake."""
    for edit in bug.edits:
        function = function_of(bug.name, edit.target)
        unknown = sorted(_globals_in(function.__code__) - {*function.__globals__, *dir(builtins)})
        if unknown:
            raise PlantingFailed(
                f"bug `{bug.name}`: {function.__module__} doesn't know {', '.join(unknown)}. "
                f"Update the bug"
            )


def _globals_in(code: CodeType) -> set[str]:
    """Return the global names that a function uses, nested functions included."""
    found = {
        instruction.argval
        for instruction in dis.get_instructions(code)
        if instruction.opname == "LOAD_GLOBAL"
    }
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            found |= _globals_in(constant)
    return found
