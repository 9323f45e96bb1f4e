"""Describes how the judgement of a cluster changes, with one line for each fault and its end.

A partition reaches the nodes one by one, and several nodes are killed one by one. So changes are
collected until there was none for :data:`SETTLE_MS`.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

import msgspec

from raftcache.alarms import code_of, memory_problem_of, sentence_of
from raftcache.common.formats.incidents import FAULTS
from raftcache.common.text.names import in_order, join_names

from .links import Pair, cuts_of, describe_cuts, groups_of, partition_of
from .model import Health, Link, NodeHealth

SETTLE_MS: Final = 300
COLLECT_MS_MAX: Final = 2_000
"""Changes that never settle are described after this time."""
SILENCE_MS: Final = 1_000
"""A shorter silence is no fault. A node that is being stopped is silent for a moment."""
_PARTS_MAX: Final = 3
"""More cuts or links than these are counted instead of listed."""


class Line(msgspec.Struct, frozen=True, kw_only=True):
    """One line of the history."""

    t_ms: float
    what: str
    is_fault: bool
    nodes: list[str]
    text: str


class _Change(NamedTuple):
    """A change of nodes, with the end of its sentence for one node and for several."""

    what: str
    singular: str
    plural: str


_INTO: Final = {
    "killed": _Change("down", "was killed", "were killed"),
    "stopped": _Change("down", "was stopped", "were stopped"),
    "crashed": _Change("down", "has crashed", "have crashed"),
    "down": _Change("down", "was killed, or has crashed", "were killed, or have crashed"),
    "crashing": _Change("down", "keeps crashing", "keep crashing"),
    "damaged": _Change("down", "is damaged", "are damaged"),
    "starting": _Change("down", "has ended", "have ended"),
    "paused": _Change("paused", "is paused", "are paused"),
}
"""The change of a node that gets into a state."""
_SILENT: Final = _Change("silent", "does not answer", "do not answer")
_OUT_OF: Final = {
    "down": _Change("started", "runs again", "run again"),
    "paused": _Change("resumed", "continues", "continue"),
    "silent": _Change("answers", "answers again", "answer again"),
}
"""The change of a node that answers again after a fault."""
_ADDED: Final = _Change("added", "is added", "are added")
_REMOVED: Final = _Change("removed", "is removed", "are removed")


class _NodeHistory:
    """What the history has said about one node."""

    def __init__(self, *, is_new: bool) -> None:
        self._is_new = is_new
        """Until a new node answers, its process is not expected to run."""
        self.is_removed = False
        self._was_voter = False
        self._fault = ""
        self._silent_ms: float | None = None
        self._starting_ms: float | None = None
        """When its new process began. The node may vote before it publishes its state."""
        self._alarms: dict[str, str] = {}
        self._client_faults = ""
        self._disk_fault = ""

    def changes(self, node: NodeHealth, at_ms: float) -> Iterator[tuple[_Change, float]]:
        """Yield what is new about the node, with its time."""
        was_removed = self.is_removed
        self.is_removed = node.state == "removed" or (self._was_voter and not node.voter)
        self._is_new = self._is_new and node.role is None
        self._was_voter = self._was_voter or (node.voter and not self._is_new)
        if self.is_removed and not was_removed:
            yield _REMOVED, at_ms
        if not self.is_removed and not self._is_new:
            yield from self._process_changes(node, at_ms)
            if node.role is not None:
                changes = [*self._alarm_changes(node), *self._fault_changes(node)]
                yield from ((change, at_ms) for change in changes)

    def _process_changes(self, node: NodeHealth, at_ms: float) -> Iterator[tuple[_Change, float]]:
        if node.condition == "unknown":
            self._silent_ms = at_ms if self._silent_ms is None else self._silent_ms
            if not self._fault and at_ms >= self._silent_ms + SILENCE_MS:
                self._fault = _SILENT.what
                yield _SILENT, self._silent_ms
            return
        self._silent_ms = None
        change = _INTO.get(node.state)
        before = self._fault
        self._fault = "" if change is None else change.what
        if self._fault != before:
            yield (change, at_ms) if change else (_OUT_OF[before], self._starting_ms or at_ms)
        self._starting_ms = (self._starting_ms or at_ms) if node.state == "starting" else None

    def _fault_changes(self, node: NodeHealth) -> Iterator[_Change]:
        before, self._client_faults = self._client_faults, node.client_faults
        if node.client_faults != before:
            text = f"<-> clients: {node.client_faults or 'healed'}"
            yield _Change("disturbed" if node.client_faults else "healed", text, text)
        before, self._disk_fault = self._disk_fault, node.disk_fault
        if node.disk_fault != before:
            text = f"a disk fault: {node.disk_fault}" if node.disk_fault else "a healthy disk again"
            what = "disturbed" if node.disk_fault else "healed"
            yield _Change(what, f"has {text}", f"have {text}")

    def _alarm_changes(self, node: NodeHealth) -> Iterator[_Change]:
        before = self._alarms
        self._alarms = {code_of(alarm): alarm for alarm in node.alarms}
        for word, alarm in self._alarms.items():
            if word not in before:
                text = f"that {sentence_of(alarm)}" if memory_problem_of(alarm) else alarm
                yield _Change("alarm", f"reports {text}", f"report {text}")
        for word, alarm in before.items():
            if word not in self._alarms:
                problem = memory_problem_of(alarm)
                text = f"that {problem}" if problem else word
                yield _Change(
                    "alarm ended", f"no longer reports {text}", f"no longer report {text}"
                )


class History:
    """Compares each judgement with the one before. The first one is not described."""

    def __init__(self) -> None:
        self._health: Health | None = None
        self._nodes: dict[str, _NodeHistory] = {}
        self._links: dict[Pair, Link] = {}
        self._described: dict[Pair, Link] = {}
        self._changes: list[tuple[float, _Change, list[str]]] = []
        self._links_ms: float | None = None
        """Since when the links differ from the described ones."""
        self._first_ms = float("inf")
        self._due_ms = float("inf")

    def add(self, at_ms: float, health: Health) -> None:
        """Process the next judgement."""
        is_first = self._health is None
        self._health = health
        changes = list(self._node_changes(at_ms, health, is_first=is_first))
        links, self._links = self._links, self._known_links(health)
        if is_first:
            self._described = self._links
            return
        for name, change, since_ms in changes:
            self._collect(name, change, since_ms)
        if links != self._links and self._links_ms is None:
            self._links_ms = at_ms
        if changes or links != self._links:
            self._first_ms = min(self._first_ms, at_ms)
            self._due_ms = min(at_ms + SETTLE_MS, self._first_ms + COLLECT_MS_MAX)

    def take(self, now_ms: float) -> list[Line]:
        """Return the lines that are complete, in the order of their times."""
        if now_ms < self._due_ms:
            return []
        lines = [
            _line(at_ms, what, names, f"{join_names(names)} {plural if names[1:] else singular}")
            for at_ms, (what, singular, plural), names in self._changes
        ]
        if self._links_ms is not None:
            lines += self._link_lines(self._links_ms)
        self._changes = []
        self._links_ms = None
        self._described = self._links
        self._first_ms = float("inf")
        self._due_ms = float("inf")
        return sorted(lines, key=lambda line: line.t_ms)

    def _node_changes(
        self, at_ms: float, health: Health, *, is_first: bool
    ) -> Iterator[tuple[str, _Change, float]]:
        before, self._nodes = self._nodes, {}
        for node in health.nodes:
            known = before.pop(node.id, None)
            if known is None:
                known = _NodeHistory(is_new=not is_first)
                yield node.id, _ADDED, at_ms
            self._nodes[node.id] = known
            yield from ((node.id, *change) for change in known.changes(node, at_ms))
        yield from (
            (name, _REMOVED, at_ms) for name, former in before.items() if not former.is_removed
        )

    def _collect(self, name: str, change: _Change, at_ms: float) -> None:
        """Add a node to the line of the same change, unless it has changed again since."""
        for _, other, names in reversed(self._changes):
            if name in names:
                break
            if other == change:
                names.append(name)
                return
        self._changes.append((at_ms, change, [name]))

    def _known_links(self, health: Health) -> dict[Pair, Link]:
        """Return the faulty links, and keep links whose rules are at nodes that do not answer."""
        absent = {node.id for node in health.nodes if node.role is None}
        kept = {
            pair: link
            for pair, link in self._links.items()
            if link.source in absent
            and (link.target in absent or not link.is_cut)
            and self._nodes.keys() >= set(pair)
        }
        return kept | {(link.source, link.target): link for link in health.links}

    def _link_lines(self, at_ms: float) -> Iterator[Line]:
        assert self._health is not None, "links come from a judgement"
        before = {
            pair: link for pair, link in self._described.items() if set(pair) <= set(self._nodes)
        }
        answering = [node.id for node in self._health.nodes if node.role is not None]
        return link_lines(at_ms, before, self._links, list(self._nodes), answering)


def link_lines(
    at_ms: float,
    before: Mapping[Pair, Link],
    links: Mapping[Pair, Link],
    names: Sequence[str],
    answering: Sequence[str],
) -> Iterator[Line]:
    """Describe how the faulty links between these nodes have changed."""
    if healed := [link for pair, link in before.items() if pair not in links]:
        text = f"healed: {_name_links(healed)}" if links else "all links are healed"
        yield _line(at_ms, "healed", _ends(healed), text)
    new = [link for pair, link in links.items() if before.get(pair) != link]
    if cuts := [link for link in new if link.is_cut]:
        yield _line(at_ms, "cut", _ends(cuts), _describe_cuts(links, names, answering))
    if disturbed := [link for link in new if not link.is_cut]:
        effects = "; ".join(dict.fromkeys(link.text for link in disturbed))
        yield _line(at_ms, "disturbed", _ends(disturbed), f"{_name_links(disturbed)}: {effects}")


def _describe_cuts(
    links: Mapping[Pair, Link], names: Sequence[str], answering: Sequence[str]
) -> str:
    cuts = cuts_of(links.values())
    if groups := partition_of(cuts, names):
        return _describe_partition(groups)
    parts = [part.removeprefix("cut: ") for part in describe_cuts(cuts, names)]
    if len(parts) <= _PARTS_MAX:
        return f"links are cut: {'; '.join(parts)}"
    if (groups := groups_of(cuts, names, answering))[1:]:
        return _describe_partition(groups)
    return f"{len({frozenset(pair) for pair in cuts})} links are cut"


def _describe_partition(groups: Sequence[Sequence[str]]) -> str:
    if groups[2:]:
        return f"the nodes are cut into {len(groups)} groups: {'; '.join(map(join_names, groups))}"
    few, many = sorted(groups, key=len)
    return f"{join_names(few)} {'are' if few[1:] else 'is'} cut off from {join_names(many)}"


def _line(at_ms: float, what: str, names: Sequence[str], text: str) -> Line:
    return Line(t_ms=at_ms, what=what, is_fault=what in FAULTS, nodes=in_order(names), text=text)


def _ends(links: Sequence[Link]) -> list[str]:
    return in_order({name for link in links for name in (link.source, link.target)})


def _name_links(links: Sequence[Link]) -> str:
    """List a few links. Count more, and name the node that all of them have in common."""
    ways: dict[frozenset[str], str] = {}
    for link in links:
        ends = frozenset((link.source, link.target))
        ways[ends] = (
            " <-> ".join(in_order(ends)) if ends in ways else f"{link.source} -> {link.target}"
        )
    if len(ways) <= _PARTS_MAX:
        return ", ".join(ways.values())
    return " of ".join([f"{len(ways)} links", *frozenset.intersection(*ways)])
