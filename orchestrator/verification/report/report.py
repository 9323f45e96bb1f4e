"""Converts a recorded run to the data that the page of a report draws, and writes the page.

All times of the page are milliseconds since the start of the load. Operations are stored in
columns, so that 100,000 of them fit into a few megabytes.
"""

import json
from collections.abc import Iterable, Mapping, Sequence
from importlib.resources import files
from pathlib import Path
from typing import Any, Final

import msgspec

from raftcache.narration.elections import Election, Elections, explain

from ..checker.explain import show
from ..checker.history import UNCHANGING, Operation, Text

_OUTCOMES: Final = {"ok": 0, "failed": 1, "unknown": 2}
_STARTED: Final = frozenset({"ready", "leader", "joining"})
"""What a node that was started again publishes first. Others may arrive late."""
_TEXT_MAX: Final = 24
"""The length of a value. It is shortened where many are shown."""


class Fault(msgspec.Struct, frozen=True):
    """A fault in words, with its time. ``node``: the node whose process ended, if one did."""

    from_ms: float
    to_ms: float
    text: str
    down: tuple[str, ...] = ()


class Expectation(msgspec.Struct, frozen=True):
    """A limit that a scenario sets, and what was measured; both as text, with their units."""

    name: str
    limit: str
    measured: str
    met: bool


class Run(msgspec.Struct, frozen=True, kw_only=True):
    """Everything that a report shows. Times are those of the operations' clock, in milliseconds."""

    title: str
    state: str
    """``ok``, ``violated`` or ``unknown``."""
    sentence: str
    violations: Sequence[str] = ()
    blamed: Sequence[Operation] = ()
    """The operations that contradict each other."""
    facts: Sequence[tuple[str, str]] = ()
    nodes: Sequence[str]
    began_ms: float
    ended_ms: float
    operations: Sequence[Operation]
    events: Sequence[Mapping[str, Any]]
    faults: Sequence[Fault] = ()
    gaps: Sequence[tuple[float, float]] = ()
    """Periods without an acknowledged write."""
    about: str = ""
    """The description of the scenario."""
    expectations: Sequence[Expectation] = ()
    """One that was missed makes the verdict red, whatever ``state`` is."""
    output: str = ""
    """What a program printed."""


def write_report(path: Path, run: Run) -> None:
    """Write the report of a run to a file."""
    path.write_text(render(run), encoding="utf-8")


def render(run: Run) -> str:
    """Return the page."""
    page = files(__package__).joinpath("page")
    template = page.joinpath("report.html").read_text(encoding="utf-8")
    style = page.joinpath("report.css").read_text(encoding="utf-8")
    script = page.joinpath("report.js").read_text(encoding="utf-8")
    # Neither a key nor a value can end the element that contains the data.
    data = json.dumps(page_data(run), separators=(",", ":")).replace("<", "\\u003c")
    title = run.title.replace("&", "&amp;").replace("<", "&lt;")
    parts = {"TITLE": title, "STYLE": style, "SCRIPT": script, "DATA": data}
    for name, text in parts.items():
        before, _, after = template.partition(f">{name}<")
        template = f"{before}>{text}<{after}"
    return template


def page_data(run: Run) -> dict[str, Any]:
    """Return the data that the page draws."""
    operations = sorted(run.operations, key=lambda operation: operation.call_ns)
    positions = {(one.client, one.call_ns): number for number, one in enumerate(operations)}
    clients = sorted({operation.client for operation in operations})
    keys = [*dict.fromkeys(show(operation.key) for operation in operations)]
    kinds = sorted({operation.op for operation in operations})
    return {
        "title": run.title,
        "about": run.about,
        "verdict": _verdict(run),
        "expectations": msgspec.to_builtins(run.expectations),
        "output": run.output,
        "facts": [[name, value] for name, value in run.facts],
        "end_ms": round(run.ended_ms - run.began_ms, 3),
        "nodes": [*run.nodes],
        "clients": clients,
        "keys": keys,
        "kinds": kinds,
        "reads": [number for number, kind in enumerate(kinds) if kind in UNCHANGING],
        "operations": _columns(run, operations, clients, keys, kinds),
        "blamed": [positions[one.client, one.call_ns] for one in run.blamed],
        "roles": [*_roles(run)],
        "elections": [_election(run, election) for election in _elections(run)],
        "faults": [
            {"from": _since(run, one.from_ms), "to": _since(run, one.to_ms), "text": one.text}
            for one in run.faults
        ],
        "gaps": [{"from": _since(run, one), "to": _since(run, other)} for one, other in run.gaps],
    }


def _verdict(run: Run) -> dict[str, Any]:
    missed = [
        f"Missed: {one.name} was {one.measured}, and the limit is {one.limit}."
        for one in run.expectations
        if not one.met
    ]
    return {
        "state": "violated" if missed else run.state,
        "sentence": " ".join([*missed, run.sentence]),
        "violations": [*run.violations],
    }


def _since(run: Run, at_ms: float) -> float:
    return round(at_ms - run.began_ms, 3)


def _columns(
    run: Run,
    operations: Sequence[Operation],
    clients: Sequence[str],
    keys: Sequence[str],
    kinds: Sequence[str],
) -> dict[str, list[Any]]:
    """Return the operations in columns. Times are microseconds: a start counts from the last."""
    client_numbers = {name: number for number, name in enumerate(clients)}
    key_numbers = {key: number for number, key in enumerate(keys)}
    effects = effect_times(operations)
    ends_ns = _ends_ns(run, operations)
    names = ("client", "kind", "key", "start", "took", "point", "outcome", "text")
    columns: dict[str, list[Any]] = {name: [] for name in names}
    last_us = round(run.began_ms * 1_000)
    for number, operation in enumerate(operations):
        start_us = operation.call_ns // 1_000
        end_us = ends_ns[number] // 1_000
        effect_ns = effects.get(number)
        row = (
            client_numbers[operation.client],
            kinds.index(operation.op),
            key_numbers[show(operation.key)],
            start_us - last_us,
            max(0, end_us - start_us),
            -1 if effect_ns is None else effect_ns // 1_000 - start_us,
            _OUTCOMES[operation.outcome],
            _text(operation),
        )
        for name, value in zip(names, row, strict=True):
            columns[name].append(value)
        last_us = start_us
    return columns


def _ends_ns(run: Run, operations: Sequence[Operation]) -> list[int]:
    """Return when each operation ended. Without an answer, that is the client's next operation."""
    next_ns: dict[str, int] = {}
    ends = []
    for operation in reversed(operations):
        last_ns = next_ns.get(operation.client, round(run.ended_ms * 1e6))
        ends.append(operation.return_ns or last_ns)
        next_ns[operation.client] = operation.call_ns
    return ends[::-1]


def _text(operation: Operation) -> str:
    """Describe the arguments and the result."""
    shown = operation.args.value if operation.op == "set" else operation.result.value
    text = "" if shown is None else f"= {show(shown)}"
    if len(text) > _TEXT_MAX:
        text = text[: _TEXT_MAX - 1] + "…"
    if operation.outcome != "ok" and operation.error:
        return f"{text} ({operation.error})".strip()
    return text


def _roles(run: Run) -> Iterable[dict[str, Any]]:
    """Yield which role each node had from when to when."""
    for node in run.nodes:
        changes = _role_changes(run, node)
        ends = [at_ms for at_ms, _, _ in changes[1:]] + [run.ended_ms]
        for (at_ms, role, term), end_ms in zip(changes, ends, strict=True):
            if end_ms > max(at_ms, run.began_ms):
                yield {
                    "node": node,
                    "role": role,
                    "term": term,
                    "from": max(0.0, _since(run, at_ms)),
                    "to": _since(run, end_ms),
                }


def _role_changes(run: Run, node: str) -> list[tuple[float, str, int]]:
    """Return the roles of a node with their times and terms.

    A killed node is down until it publishes something again.
    """
    ends = [(fault.from_ms, {"kind": "down"}) for fault in run.faults if node in fault.down]
    events = [(float(one["t_ms"]), one) for one in run.events if one.get("node") == node]
    changes = [(run.began_ms if not events else events[0][0], "follower", 0)]
    for at_ms, event in sorted([*ends, *events], key=lambda one: one[0]):
        kind, role, term = event["kind"], changes[-1][1], int(event.get("term") or 0)
        if kind == "down":
            changes.append((at_ms, "down", 0))
        elif kind == "role":
            shown = str(event["role"]).removeprefix("pre_")
            changes.append((at_ms, shown, term))
        elif role == "down" and kind in _STARTED:
            changes.append((at_ms, "follower", term))
    return changes


def _elections(run: Run) -> Iterable[Election]:
    """Yield the elections that were won during the load."""
    elections = Elections()
    for event in run.events:
        election = elections.add(event)
        if election is not None and election.won_ms >= run.began_ms:
            yield election


def _election(run: Run, election: Election) -> dict[str, Any]:
    """Return an election in sentences and with its messages."""
    return {
        "began": _since(run, election.began_ms),
        "won": _since(run, election.won_ms),
        "lines": explain(election, run.nodes),
        "messages": [*_messages(run, election)],
    }


def _messages(run: Run, election: Election) -> Iterable[dict[str, Any]]:
    for event in run.events:
        at_ms, kind, node = event.get("t_ms"), event.get("kind"), str(event.get("node"))
        if not isinstance(at_ms, int | float) or node not in run.nodes:
            continue
        if not election.began_ms <= at_ms <= election.won_ms:
            continue
        message = {"at": _since(run, at_ms), "from": node, "to": node}
        vote = "pre-vote" if event.get("pre_vote") else "vote"
        if kind == "election_started":
            is_pre = event.get("stage") == "pre_vote"
            text = "asks for pre-votes" if is_pre else f"asks for votes in term {event['term']}"
            yield {**message, "text": text, "granted": None}
        elif kind in {"vote_granted", "vote_refused"} and event.get("candidate") in run.nodes:
            is_granted = kind == "vote_granted"
            text = vote if is_granted else f"no {vote}"
            yield {**message, "to": event["candidate"], "text": text, "granted": is_granted}


def effect_times(operations: Sequence[Operation]) -> dict[int, int]:
    """Return the earliest time at which each operation can have taken effect, by position.

    Revisions show the order of the operations on a key. In that order, each takes effect between
    its call and its return, and not before the previous one. An operation has no time if that is
    impossible, or if its revision is unknown.
    """
    by_key: dict[Text, list[tuple[int, bool, int, int]]] = {}
    for position, operation in enumerate(operations):
        revision = operation.result.mod_rev
        if operation.outcome == "ok" and revision and operation.key:
            order = (revision, operation.op in UNCHANGING, operation.call_ns, position)
            by_key.setdefault(operation.key, []).append(order)
    found: dict[int, int] = {}
    for ordered in by_key.values():
        last_ns = 0
        for _, _, call_ns, position in sorted(ordered):
            effect_ns = max(last_ns, call_ns)
            if effect_ns <= (operations[position].return_ns or effect_ns):
                found[position] = last_ns = effect_ns
    return found
