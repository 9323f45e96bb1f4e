"""What is known about the nodes, before anything is concluded from it."""

from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

import msgspec

SILENT: Final = "silent"
"""The state of a node of this host whose process may run, but which does not answer."""
UNREACHABLE: Final = "unreachable"
"""The state of a node of another host that does not answer."""
_KEYS_DIFFER: Final = (
    "trusted_keys_differ: they are not those of {others}. Copy the newest trusted.json to all nodes"
)


class Observation(msgspec.Struct, frozen=True):
    """One node."""

    id: str
    state: str
    """The result of :func:`state_of` if it answers; otherwise the state of its process."""
    status: Mapping[str, Any] | None = None
    """Fields of its reply to ``status``, of which any may be missing; None: it does not answer."""
    voter: bool = True
    """Only used if no node reports the voters."""

    def get(self, field: str) -> Any:
        """Return a field of the status; None if it is unknown."""
        return None if self.status is None else self.status.get(field)


class Leader(NamedTuple):
    """A node that leads, or was the last to do so."""

    id: str
    term: int


def state_of(status: Mapping[str, Any]) -> str:
    """Return the state of a node that answers: ``ready``, ``behind`` or ``removed``."""
    if status.get("role") == "removed":
        return "removed"
    return "ready" if status.get("caught_up") and status.get("leader") else "behind"


def latest_leader(nodes: Sequence[Observation], *, is_local: bool) -> Leader | None:
    """Return the leader of the latest term. On other hosts, only its followers may be in reach."""
    if is_local:
        claims = [(one.id, one.get("term")) for one in nodes if one.get("role") == "leader"]
    else:
        claims = [(one.get("leader")["id"], one.get("term")) for one in nodes if one.get("leader")]
    leaders = [Leader(name, term or 0) for name, term in claims]
    return max(leaders, key=lambda leader: leader.term, default=None)


def differing_keys(nodes: Sequence[Observation]) -> dict[str, list[str]]:
    """Return the nodes that trust other credentials than a majority, and from whose they differ.

    Only nodes that report their trusted credentials are compared.
    """
    digests = {node.id: digest for node in nodes if (digest := node.get("trusted_keys"))}
    others = {
        name: [other for other in digests if digests[other] != digest]
        for name, digest in digests.items()
    }
    return {name: found for name, found in others.items() if 2 * len(found) >= len(digests)}


def alarms_of(nodes: Sequence[Observation]) -> dict[str, tuple[str, ...]]:
    """Return the alarms of each node."""
    alarms = {node.id: tuple(node.get("alarms") or ()) for node in nodes}
    for name, others in differing_keys(nodes).items():
        alarms[name] += (_KEYS_DIFFER.format(others=", ".join(others)),)
    return alarms
