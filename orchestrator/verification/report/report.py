"""Converts a recorded run to the data that the page of a report draws, and writes the page.

All times of the page are milliseconds since the start of the load. Operations are stored in
columns, so that 100,000 of them fit into a few megabytes.
"""

import json
import re
from collections.abc import Sequence
from importlib.resources import files
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec

from raftcache.common.text.names import in_order
from raftcache.monitoring.health.model import NodeHealth
from raftcache.monitoring.health.tracker import timeline

from ...files import write_private
from ..checker.explain import show
from ..checker.history import UNCHANGING, Operation, Text
from .narration import describe_elections, describe_repairs, elections_of, summarize
from .run import Expectation, Fault, Gap, Run

__all__ = ["Expectation", "Fault", "Gap", "Run", "without_terminal_codes", "write_report"]

_OUTCOMES: Final = {"ok": 0, "failed": 1, "unknown": 2}
_SCRIPTS: Final = ("common.js", "chart.js", "elections.js", "steps.js", "report.js")
_TERMINAL_CODES: Final = re.compile(r"\x1b\[[0-?]*[ -/]*[@-~]")
_TEXT_MAX: Final = 24
"""The length of a value. It is shortened where many are shown."""
_WITHOUT_ROLE: Final = frozenset({"down", "paused", "unknown", "removed"})


def write_report(path: Path, run: Run) -> None:
    """Write the report of a run to a file."""
    write_private(path, render(run).encode())


def render(run: Run) -> str:
    """Return the page."""
    page = files(__package__).joinpath("page")

    def read(name: str) -> str:
        return page.joinpath(name).read_text(encoding="utf-8")

    parts = {
        "TITLE": run.title.replace("&", "&amp;").replace("<", "&lt;"),
        "STYLE": read("report.css"),
        "SCRIPT": "\n".join(map(read, _SCRIPTS)),
        # Neither a key nor a value can end the element that contains the data.
        "DATA": json.dumps(page_data(run), separators=(",", ":")).replace("<", "\\u003c"),
    }
    return re.sub(f"(?<=>)({'|'.join(parts)})(?=<)", lambda it: parts[it[0]], read("report.html"))


def page_data(run: Run) -> dict[str, Any]:
    """Return the data that the page draws."""
    operations = sorted(run.operations, key=lambda operation: operation.call_ns)
    positions = {
        (operation.client, operation.call_ns): number for number, operation in enumerate(operations)
    }
    clients = in_order({operation.client for operation in operations})
    keys = list(dict.fromkeys(show(operation.key) for operation in operations))
    kinds = sorted({operation.op for operation in operations})
    lanes = lanes_of(run)
    elections = elections_of(run)
    return {
        "title": run.title,
        "summary": run.summary or summarize(run, elections),
        "about": run.about,
        "verdict": _verdict(run),
        "expectations": msgspec.to_builtins(run.expectations),
        "output": without_terminal_codes(run.output),
        "facts": [[name, value] for name, value in run.facts],
        "end_ms": round(run.ended_ms - run.began_ms, 3),
        "nodes": in_order({*run.nodes, *(span["node"] for span in lanes)}),
        "clients": clients,
        "keys": keys,
        "kinds": kinds,
        "reads": [number for number, kind in enumerate(kinds) if kind in UNCHANGING],
        "operations": _columns(run, operations, clients, keys, kinds),
        "blamed": [positions[operation.client, operation.call_ns] for operation in run.blamed],
        "roles": lanes,
        "elections": list(describe_elections(run, elections, lanes)),
        "repairs": list(describe_repairs(run)),
        "faults": [
            {
                "from": run.since(fault.from_ms),
                "to": run.since(fault.to_ms),
                "text": fault.text,
                "caption": fault.caption,
                "is_harmless": fault.is_harmless,
                "waited": fault.waited_ms,
                "waited_for": fault.waited_for,
                "starting": round(fault.starting_ms, 3),
                "course": [{"at": run.since(at_ms), "text": text} for at_ms, text in fault.course],
            }
            for fault in run.faults
        ],
        "skipped": list(run.skipped),
        "gaps": [
            {"from": run.since(gap.from_ms), "to": run.since(gap.to_ms), "cause": gap.cause}
            for gap in run.gaps
        ],
        "unrecorded": [
            {"from": run.since(from_ms), "to": run.since(to_ms)}
            for from_ms, to_ms in run.unrecorded_ms
        ],
        "steps": msgspec.to_builtins(run.steps),
    }


def without_terminal_codes(text: str) -> str:
    """Remove the colours and cursor movements from the output of a program."""
    return _TERMINAL_CODES.sub("", text)


def _verdict(run: Run) -> dict[str, Any]:
    missed = [
        f"Missed: {expectation.name} was {expectation.measured}, "
        f"and the limit is {expectation.limit}."
        for expectation in run.expectations
        if not expectation.met
    ]
    return {
        "state": "violated" if missed else run.state,
        "sentence": " ".join([*missed, run.sentence]),
        "violations": list(run.violations),
    }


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
    text = text or " ".join(map(show, operation.args.command))
    if len(text) > _TEXT_MAX:
        text = text[: _TEXT_MAX - 1] + "…"
    if operation.outcome != "ok" and operation.error:
        return f"{text} ({operation.error})".strip()
    return text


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


class Shown(NamedTuple):
    """How a node is drawn."""

    role: str
    """For a node that does nothing, its condition."""
    condition: str
    term: int
    cause: str = ""
    """Why it is down, such as ``killed``."""


def shown(node: NodeHealth) -> Shown:
    """Return how a node is drawn. A leader that was deposed unawares is not drawn as leader."""
    if node.condition in _WITHOUT_ROLE or node.role is None:
        cause = node.state if node.condition == "down" else ""
        return Shown(node.condition, node.condition, 0, cause)
    role = node.label if node.label == "former leader" else node.role.removeprefix("pre_")
    return Shown(role, node.condition, node.term or 0)


def lanes_of(run: Run) -> list[dict[str, Any]]:
    """Return the periods in which a node is drawn in one way, by node and time."""
    changes: dict[str, list[tuple[float, Shown]]] = {}
    for at_ms, health in timeline(run.events, run.nodes):
        for node in health.nodes:
            lane = changes.setdefault(node.id, [])
            now = shown(node)
            if not lane or lane[-1][1] != now:
                lane.append((min(max(at_ms, run.began_ms), run.ended_ms), now))
    return [
        {"node": name, **state._asdict(), "from": run.since(at_ms), "to": run.since(end_ms)}
        for name, lane in changes.items()
        for (at_ms, state), end_ms in zip(
            lane, [*(at_ms for at_ms, _ in lane[1:]), run.ended_ms], strict=True
        )
        if end_ms > at_ms
    ]
