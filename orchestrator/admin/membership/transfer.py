"""Transfers the leadership to another node, and measures how long that takes (thesis 3.10)."""

import time
from contextlib import closing
from typing import Any

import msgspec

from ...errors import NoQuorum, TryAgain, UsageError
from ..access import AdminAccess
from ..cluster import ClusterInfo
from ..observe.failover import await_leader, elected_after_ms
from ..observe.probe import Prober, Reply
from ..observe.view import ClusterView

SECONDS_MAX = 5.0


class Transfer(msgspec.Struct, frozen=True, kw_only=True):
    """The leaders before and after a transfer."""

    old_leader: str
    old_term: int
    leader: str
    term: int
    after_ms: float
    """Time from the request to the won election; 0 if the target was the leader already."""

    @property
    def changed(self) -> bool:
        """Whether the leader has changed."""
        return self.leader != self.old_leader


def choose_target(view: ClusterView, names: list[str]) -> str | None:
    """Return the first of these nodes that can lead; None if the leader shall choose.

    Raises:
        UsageError: none of them can lead.
    """
    if not names:
        return None
    fit = [name for name in names if view.node(name).state == "ready" and view.node(name).voter]
    if fit:
        return fit[0]
    why = "; ".join(
        f"{name} is {view.node(name).state if view.node(name).voter else 'a learner'}"
        for name in names
    )
    raise UsageError(
        f"only a voter that has caught up can lead: {why}; nothing was done",
        hint="bin/cluster wait --for caught-up",
    )


def transfer_leadership(
    admin: AdminAccess,
    state: ClusterInfo,
    prober: Prober,
    view: ClusterView,
    target: str | None,
    seconds: float = SECONDS_MAX,
    ask_seconds: float = 0.1,
) -> Transfer:
    """Transfer the leadership to ``target``, or to a node that the leader chooses.

    ``ask_seconds`` is how long a node may take to answer.

    Raises:
        NoQuorum: there is no leader.
        UsageError: the leader refused the target.
        TryAgain: the leader has not changed; no data is lost.
    """
    leader, term = view.leader, view.term
    if leader is None or term is None:
        raise NoQuorum("there is no leader to transfer from", hint="bin/cluster status")
    if target == leader:
        return Transfer(old_leader=leader, old_term=term, leader=leader, term=term, after_ms=0.0)
    began_ms = time.monotonic() * 1000
    timeout_ms = int(seconds * 1000)
    # Without `forward`, the request does not reach a newer leader, which may stay.
    fields: dict[str, Any] = {"op": "leader_transfer", "timeout_ms": timeout_ms, "forward": False}
    if target is not None:
        fields["to"] = target
    with closing(admin.admin_prober(leader)) as leading:
        reply = leading.ask([leader], fields, seconds + 0.25)[leader].reply
    if reply is not None and reply.get("error") in {"bad_request", "forbidden"}:
        raise UsageError(f"{leader} refused: {reply.get('message')}")
    if reply is not None and not reply.get("ok") and reply.get("applied") == "no":
        raise TryAgain(
            f"{leader} is still the leader: {_reason(reply)}",
            hint="bin/cluster wait --for caught-up",
        )
    others = [node.name for node in view.nodes if node.has_process and node.state != "paused"]
    wait_seconds = (1.0 if reply is not None else 0.25) * state.slowness
    found = await_leader(prober, others, term, wait_seconds, ask_seconds)
    if found is None:
        raise TryAgain(
            f"{leader} still leads term {term}: {_reason(reply)}",
            hint="bin/cluster status   shows which node has not caught up",
        )
    state.saw_leader(found["node"], found["term"])
    return Transfer(
        old_leader=leader,
        old_term=term,
        leader=found["node"],
        term=found["term"],
        after_ms=elected_after_ms(found, began_ms),
    )


def _reason(reply: Reply | None) -> str:
    if reply is None:
        return "it did not answer"
    return str(reply.get("message") or "the chosen node did not become leader in time")
