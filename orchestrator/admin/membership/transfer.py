"""Transfers the leadership to another node, and measures how long that takes (thesis 3.10)."""

import time
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from functools import partial
from typing import Any

import msgspec

from raftcache.common.text.program import PROGRAM
from raftcache.limits import TIMEOUT_MS_MAX

from ...errors import NoQuorum, OrchestratorError, TryAgain, UsageError
from ...progress import within_limit
from ..access import ClusterAccess
from ..cluster import ClusterInfo
from ..observe.election_wait import LeaderWait
from ..observe.failover import WAIT_SECONDS, await_leader, elected_after_ms, first_leader_after
from ..observe.probe import Prober, Reply
from ..observe.view import ANSWER_SECONDS, ClusterView

SECONDS_MAX = 5.0
LEAVING_SECONDS = 3.0
"""Time limit for each attempt of a leader that is about to be removed."""
_LOCAL_ANSWER_SECONDS = 0.1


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


def transfer_from(cluster: ClusterAccess, state: ClusterInfo, leaving: Sequence[str]) -> None:
    """Try to transfer the leadership to a node that stays.

    A leader that is removed steps down anyway; this only shortens the failover.
    """
    if not leaving:
        return
    with closing(cluster.prober(state)) as prober:
        view = cluster.observe(state, prober)
        if view.leader not in leaving or view.leader not in view.statuses:
            return
        for node in view.nodes:
            if node.state == "ready" and node.voter and node.name not in leaving:
                with suppress(OrchestratorError):
                    transfer_leadership(cluster, state, prober, view, node.name, LEAVING_SECONDS)
                    return


def choose_target(view: ClusterView, names: list[str]) -> str | None:
    """Return the first of these nodes that can lead; None if the leader shall choose.

    Raises:
        UsageError: none of them can lead.
    """
    if not names:
        return None
    fit = [name for name in names if view.node(name).state == "ready" and view.node(name).voter]
    if fit:
        return min(fit, key=lambda name: view.is_stalled([name]))
    why = "; ".join(
        f"{name} is {view.node(name).state if view.node(name).voter else 'a learner'}"
        for name in names
    )
    error = UsageError(
        f"only a voter that has caught up can lead: {why}",
        nothing_was="done",
        hint=f"{PROGRAM} wait --for caught-up",
    )
    raise view.add_faults_to(error)


def transfer_leadership(
    cluster: ClusterAccess,
    state: ClusterInfo,
    prober: Prober,
    view: ClusterView,
    target: str | None,
    seconds: float = SECONDS_MAX,
    *,
    notify: Callable[[str], None] = lambda _: None,
) -> Transfer:
    """Transfer the leadership to ``target``, or to a node that the leader chooses.

    On slow disks or links, the target's election times out, and any node may win a later election.
    ``notify`` is told about an unintended winner.

    Raises:
        NoQuorum: there is no leader.
        UsageError: the leader refused the target.
        TryAgain: there is no new leader; no data is lost.
    """
    leader, term = leader_and_term(view)
    if target == leader:
        return Transfer(old_leader=leader, old_term=term, leader=leader, term=term, after_ms=0.0)
    began_ms = time.monotonic() * 1000
    seconds = within_limit(seconds + state.extra_seconds)
    timeout_ms = min(int(seconds * 1000), TIMEOUT_MS_MAX)
    # Without `forward`, the request does not reach a newer leader, which may stay.
    fields: dict[str, Any] = {"op": "leader_transfer", "timeout_ms": timeout_ms, "forward": False}
    if target is not None:
        fields["to"] = target
    with closing(cluster.admin_prober(leader)) as leading:
        reply = leading.ask([leader], fields, seconds + 0.25)[leader]
    if reply is not None and reply.get("error") in {"bad_request", "forbidden"}:
        raise UsageError(f"{leader} refused: {reply.get('message')}")
    if reply is not None and not reply.get("ok") and reply.get("applied") == "no":
        raise TryAgain(
            f"{leader} is still the leader: {_reason(reply)}",
            hint=f"{PROGRAM} wait --for caught-up",
        )
    wait_seconds = (1.0 if reply is not None else 0.25) * state.slowness
    ask_seconds = ANSWER_SECONDS if cluster.is_remote else _LOCAL_ANSWER_SECONDS
    found = await_leader(prober, view.running, term, wait_seconds, ask_seconds)
    observe = partial(cluster.observe, state, prober)
    views = LeaderWait(WAIT_SECONDS, waited=WAIT_SECONDS).views(observe)
    found = found or first_leader_after(term, views)
    if found is None:
        outcome = f"{leader} still leads term {term}: {_reason(reply)}"
        if observe().leader != leader:
            outcome = f"{leader} was asked to transfer the leadership, but no new leader is known"
        raise view.add_faults_to(TryAgain(outcome, hint=f"{PROGRAM} status   shows why"))
    if found.node == leader or target not in {None, found.node}:
        notify(
            f"warning: {found.node} won the election instead of {target or 'another node'}: "
            "a transfer needs an election within one election timeout"
        )
    state.saw_leader(found.node, found.term or 0)
    if cluster.is_remote:  # the times in the status are those of another host's clock
        after_ms = round(time.monotonic() * 1000 - began_ms, 1)
    else:
        after_ms = elected_after_ms(found, began_ms)
    return Transfer(
        old_leader=leader,
        old_term=term,
        leader=found.node,
        term=found.term or 0,
        after_ms=after_ms,
    )


def leader_and_term(view: ClusterView) -> tuple[str, int]:
    """Return the leader from which to transfer, and its term; raise NoQuorum if there is none."""
    if view.leader is None or view.term is None:
        raise NoQuorum("there is no leader to transfer from", hint=view.hint_without_leader)
    return view.leader, view.term


def _reason(reply: Reply | None) -> str:
    if reply is None:
        return "it did not answer"
    return str(reply.get("message") or "the chosen node did not become leader in time")
