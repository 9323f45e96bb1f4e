"""Resolves selectors such as `leader` or `random(2)` to the names of nodes."""

import difflib
import random
import re
from collections.abc import Iterable

import msgspec

from raftcache.common.text.names import join_names
from raftcache.common.text.program import PROGRAM

from ..errors import NoQuorum, UsageError

WORDS = (
    "leader",
    "old-leader",
    "followers",
    "one-follower",
    "one",
    "random(K)",
    "minority",
    "majority",
    "all",
    "down",
    "paused",
)
HELP = (
    "a name (n1), several (n1,n3), leader, old-leader, followers, one-follower, one, random(2), "
    "minority, majority, all, down, paused"
)


class Candidates(msgspec.Struct, frozen=True):
    """The nodes from which selectors choose, in the order of the cluster."""

    names: list[str]
    up: list[str]
    """Nodes with a process, including paused ones."""
    paused: list[str]
    leader: str | None
    """None: there is no leader, or the leader is unknown."""
    old_leader: str | None
    learners: frozenset[str] = frozenset()
    """Nodes without a vote."""
    silent: frozenset[str] = frozenset()
    """Nodes with a process that have not answered. Any of them may be the leader."""
    may_elect: bool = True
    """Whether there can be a new leader at any time."""


def resolve(
    texts: Iterable[str], candidates: Candidates, rng: random.Random | None = None
) -> list[str]:
    """Return the selected nodes, each once, in the order of the cluster.

    ``rng`` makes the random choices.

    Raises:
        UsageError: a selector is unknown, or matches too few nodes.
        NoQuorum: a selector depends on the leader, which is unknown.
    """
    rng = rng or random.Random()
    meant: set[str] = set()
    for text in texts:
        for part in split_selectors(text):
            meant.update(_resolve_one(part, candidates, rng))
    return [name for name in candidates.names if name in meant]


def depending_on_leader(texts: Iterable[str]) -> set[str]:
    """Return the selectors that depend on the leader, also from the groups of a partition."""
    words = {word for text in texts for word in split_selectors(text.replace("|", ","))}
    return words & {"leader", "old-leader", "followers", "one-follower"}


def lacks_leader(texts: Iterable[str], candidates: Candidates) -> bool:
    """Return whether the selectors can't be resolved, because the leader is unknown.

    If no leader can be elected and all running nodes answer, they are all known to be followers.
    Then only the selector `leader` can't be resolved.
    """
    if candidates.leader is not None:
        return False
    words = depending_on_leader(texts)
    if candidates.may_elect:
        return bool(words)
    return bool(words - {"old-leader"}) if candidates.silent else "leader" in words


def split_selectors(text: str) -> list[str]:
    """Split a list such as ``n1,random(2)`` at the commas outside parentheses."""
    return [part.strip() for part in re.split(r",(?![^(]*\))", text)]


def _resolve_one(text: str, candidates: Candidates, rng: random.Random) -> list[str]:
    if text in candidates.names:
        return [text]
    if lacks_leader([text], candidates):
        raise _no_leader(text, candidates)
    up = candidates.up
    names = candidates.names
    followers = [name for name in up if name != candidates.leader]
    groups = {
        "followers": followers,
        "all": names,
        "down": [name for name in names if name not in up],
        "paused": candidates.paused,
    }
    if text in groups:
        return groups[text]
    voting = [name for name in up if name not in candidates.learners]
    size = len(names) - len(candidates.learners)
    draws = {
        "one-follower": (followers, 1),
        "one": (up, 1),
        "minority": (voting, (size - 1) // 2),
        "majority": (voting, size // 2 + 1),
    }
    counted = re.fullmatch(r"random\(([0-9]{1,3})\)", text)
    if counted:
        draws[text] = (up, int(counted[1]))
        if not int(counted[1]):
            raise UsageError(f"{text} selects no node; use 1 or more")
    if text in draws:
        return _draw(*draws[text], text, rng)
    if text in {"leader", "old-leader"}:
        return [_leading(text, candidates)]
    raise _unknown(text, candidates)


def _leading(text: str, candidates: Candidates) -> str:
    name = candidates.leader if text == "leader" else candidates.old_leader
    if name is None:
        raise UsageError("no previous leader is known")
    return name


def _no_leader(text: str, candidates: Candidates) -> NoQuorum:
    message = "there is no leader now"
    if candidates.silent:
        message += f", or it is silent (no answer from {join_names(candidates.silent)})"
    if text != "leader":
        message += f", so `{text}` can't be resolved"
    return NoQuorum(message, hint=f"{PROGRAM} status")


def _draw(names: list[str], count: int, text: str, rng: random.Random) -> list[str]:
    if count > len(names):
        raise UsageError(f"{text} selects {count} nodes, but only {len(names)} match")
    return rng.sample(names, count)


def _unknown(text: str, candidates: Candidates) -> UsageError:
    near = difflib.get_close_matches(text[:40], [*candidates.names, *WORDS], n=1)
    guess = f"; did you mean {near[0]}?" if near else ""
    return UsageError(
        f"no node is called '{text[:40]}'{guess}",
        hint=f"the nodes are {', '.join(candidates.names)}; or say\n"
        f"{', '.join(WORDS[:6])},\n{', '.join(WORDS[6:])}",
    )
