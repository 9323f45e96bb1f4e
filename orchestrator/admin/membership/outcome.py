"""What a membership change reports."""

import msgspec

from ..observe.view import ClusterView
from .admin_client import Member


class Outcome(msgspec.Struct, frozen=True, kw_only=True):
    """The result of a change."""

    words: str
    added: list[str]
    removed: list[str]
    replaced: list[str]
    members: list[Member]
    former: dict[str, int]
    """Incarnations before the change, by node."""
    learners: list[str] = []
    """Nodes that had no vote before the change."""
    kept: dict[str, str]
    """Paths of the archived directories, by node."""
    seconds: float


class MembershipResult(msgspec.Struct, frozen=True, kw_only=True):
    """The result of an operation; without outcomes, there was nothing to do."""

    outcomes: list[Outcome]
    before: list[str]
    """The nodes before the operation."""
    view: ClusterView


def parity_warning(size: int) -> str:
    """Return a warning about an even number of nodes; empty for an odd one."""
    if size % 2:
        return ""
    fewer = size - 1
    return (
        f"{size} nodes tolerate no more failures than {fewer}; an odd number is better"
        if fewer
        else ""
    )
