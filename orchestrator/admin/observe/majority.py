"""Tells when the nodes of this host can't elect or reach a leader, and which commands help.

Nodes that are down or paused, and links that are cut, stay so until a command changes that. So it
is of no use to wait. A node that is starting, or only silent, counts as running.
"""

from collections.abc import Collection, Iterable, Sequence
from itertools import combinations
from typing import NamedTuple, TypeAlias

from raftcache.common.names import join_names
from raftcache.common.program import PROGRAM
from raftcache.monitoring.health.links import Pair, is_cut, reachable_peers

from .view import ClusterView, NodeView

Command: TypeAlias = tuple[str, list[str]]
"""The name of a command, and its nodes."""


class Obstacle(NamedTuple):
    """Why nodes can't catch up with a leader."""

    reason: str
    commands: list[Command]
    """The commands that help."""
    effect: str
    """What they do."""

    @property
    def remedy(self) -> str:
        """The commands as they are typed, with their effect."""
        typed = [f"{PROGRAM} {verb} {','.join(names)}".rstrip() for verb, names in self.commands]
        return f"{' && '.join(typed)}   {self.effect}"


def find_obstacle(view: ClusterView, names: Iterable[str] = ()) -> Obstacle | None:
    """Return why there can be no leader, or why some of these nodes can't reach it."""
    if missing := missing_majority(view):
        return missing
    if apart := cut_off(view, names):
        verb, links = ("is", "its") if len(apart) == 1 else ("are", "their")
        return Obstacle(
            f"{join_names(apart)} {verb} cut off from the leader {view.leader}, and can't catch up",
            [("heal", [])],
            f"restores {links} links",
        )
    return None


def missing_majority(view: ClusterView) -> Obstacle | None:
    """Return why no leader can be elected or commit anything; None if one may."""
    voters = [node for node in view.nodes if node.voter]
    down = [node.name for node in voters if stays_down(node)]
    paused = [node.name for node in voters if node.state == "paused"]
    running = [node.name for node in voters if node.name not in {*down, *paused}]
    cuts = _cuts(view)
    if not view.supervisor_running or _can_elect(running, cuts, view.quorum):
        return None
    verb = "runs" if len(running) == 1 else "run"
    reason = f"no majority: {len(running)} of {len(voters)} nodes {verb}"
    if len(running) < view.quorum:
        reason += f", and {view.quorum} must agree"
    else:
        reason += f", but no {view.quorum} of them reach each other"
    commands = _restoring_commands(running, {"start": down, "resume": paused}, cuts, view.quorum)
    return Obstacle(reason, commands, "restores the majority")


def cut_off(view: ClusterView, names: Iterable[str]) -> list[str]:
    """Return those of these nodes that answer, but whose link to the leader is cut."""
    leader, cuts = view.leader, _cuts(view)
    if leader is None or not cuts or view.assess().leader is None:  # It is about to step down.
        return []
    return [name for name in names if name in view.statuses and is_cut(cuts, name, leader)]


def stays_down(node: NodeView) -> bool:
    """Return whether a node has no process, and supervisord is not about to start one."""
    return not node.has_process and node.supervisor not in {"STARTING", "BACKOFF"}


def _cuts(view: ClusterView) -> frozenset[Pair]:
    return view.links.cuts if view.faults else frozenset()


def _can_elect(running: Sequence[str], cuts: Collection[Pair], quorum: int) -> bool:
    """Return whether a node reaches a majority, which it needs for its election (§5.2)."""
    return any(len(peers) >= quorum for peers in reachable_peers({*cuts}, running).values())


def _restoring_commands(
    running: list[str], absent: dict[str, list[str]], cuts: Collection[Pair], quorum: int
) -> list[Command]:
    """Return the fewest commands that restore a majority; ``absent`` has the nodes by command."""
    verbs = ["start", "resume", "heal"]
    for chosen in (*combinations(verbs, 1), *combinations(verbs, 2)):
        restored = [name for verb in chosen for name in absent.get(verb, ())]
        if _can_elect([*running, *restored], () if "heal" in chosen else cuts, quorum):
            verbs = [*chosen]
            break
    return [(verb, absent.get(verb, [])) for verb in verbs]
