"""Checks a run's history: with ``checker``, and by the revisions in the answers.

For the first, a batch is not atomic, so it becomes one operation for each of its parts, with the
same call and return. A range becomes a read of every key that it could have shown. Keys may expire
when their TTL has passed by the fastest clock of any leader, and keys of a session at any time.

The second are local reads, pages of past revisions, and the order of operations within a batch. A
revision is one change of the store, so no search is needed.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from ...checker import history as verify
from ...checker.linearizability import Verdict, check
from ...generator import arguments_of
from ..profile import CALM, Profile
from ..workload.clients import FAILED, OK, UNKNOWN, Exchange
from ..workload.requests import COUNTERS, KEYS, REGISTERS

RATE_MAX = 2_000
"""The fastest rate of a clock, in thousandths."""
_RESULTS = {
    "get": ("found", "value", "mod_rev", "create_rev"),
    "expire": ("found",),
    "incr": ("value", "mod_rev"),
    "delete": ("deleted",),
    "set": ("mod_rev", "created"),
}
"""The fields of an answer that are checked, by operation."""
_NEVER_DELETED = frozenset({*REGISTERS, *COUNTERS})


def history_errors(history: Iterable[Exchange], profile: Profile = CALM) -> list[str]:
    """Return the errors in a history, in sentences."""
    operations = list(history)
    return [*revision_errors(operations), *_contradictions(operations, profile)]


def _contradictions(history: Iterable[Exchange], profile: Profile) -> list[str]:
    """Return the keys whose operations are not linearizable, in sentences."""
    rates = (*profile.clock_rates, RATE_MAX if "clock_rate" in profile.faults else 0)
    rate = None if "clock_jump" in profile.faults else max(rates)
    found = check(translated(history, rate))
    return [breach.sentence for breach in found.breaches] + [
        f"{fault.key}: {len(fault.operations)} operations fit no order (linearizability)"
        if fault.verdict is Verdict.INVALID
        else f"{fault.key}: whether {len(fault.operations)} operations fit an order is not known"
        for fault in found.faults
    ]


def translated(history: Iterable[Exchange], rate: int | None = None) -> list[verify.Operation]:
    """Return a history in the format of the checker.

    ``rate`` is the fastest rate of a clock, in thousandths; None: it may jump.
    """
    return [one for operation in history for one in _translated(operation, rate)]


def _translated(operation: Exchange, rate: int | None) -> Iterator[verify.Operation]:
    request, reply, outcome = operation.request, operation.reply, operation.outcome
    if request.get("read") == "local" or "at_rev" in request:
        return
    if operation.op == "batch":
        results = reply["results"] if outcome == OK else [reply] * len(request["ops"])
        for part, result in zip(request["ops"], results, strict=True):
            done = outcome if outcome != OK or result["ok"] else FAILED
            yield _one(operation, part["op"], part, result, done, rate)
    elif operation.op == "range":
        if outcome == OK:
            items = {text_of(item["key"]): {**item, "found": True} for item in reply["items"]}
            for key in KEYS:
                if key.startswith(request["prefix"]):
                    item = items.get(key, {"found": False})
                    yield _one(operation, "get", {"key": key}, item, OK, rate)
    elif operation.op != "get" or outcome == OK:
        yield _one(operation, operation.op, request, reply, outcome, rate)


def _one(
    operation: Exchange,
    op: str,
    request: dict[str, Any],
    reply: dict[str, Any],
    outcome: str,
    rate: int | None,
) -> verify.Operation:
    returned_us = None if outcome == UNKNOWN else operation.returned_us
    return verify.Operation(
        client=f"c{operation.client}",
        op=op,  # type: ignore[arg-type]  # both formats have the same names
        key=request.get("key", ""),
        args=arguments_of(request, clock_rate=rate),
        outcome=outcome,  # type: ignore[arg-type]  # likewise
        call_ns=operation.invoked_us * 1_000,
        return_ns=None if returned_us is None else returned_us * 1_000,
        result=_result(op, request, reply, outcome),
        error=None if outcome == OK else reply.get("error"),
        node=operation.node,
    )


def _result(op: str, request: dict[str, Any], reply: dict[str, Any], outcome: str) -> verify.Result:
    if outcome != OK:
        if reply.get("error") != "conflict":
            return verify.Result()
        shown = {**reply, "found": reply["value"] is not None}
        names = _RESULTS["get"][:3] if shown["found"] else ("found",)
    elif op == "delete_range":
        return verify.Result(count=reply["deleted"])
    elif op == "txn":
        done = request["then" if reply["succeeded"] else "else"]
        results = zip(done, reply["results"], strict=True)
        return verify.Result(
            succeeded=reply["succeeded"],
            results=tuple(_result(part["op"], part, result, OK) for part, result in results),
        )
    else:
        shown, names = reply, _RESULTS[op] if reply.get("found", True) else ("found",)
    fields = {name: shown[name] for name in names}
    if "value" in fields:
        fields["value"] = str(text_of(fields["value"]))
    if "deleted" in fields:
        fields["deleted"] = bool(fields["deleted"])
    return verify.Result(**fields)


def revision_errors(history: Iterable[Exchange]) -> list[str]:
    """Return the contradictions between revisions, in sentences."""
    answered = [one for one in history if one.outcome == OK]
    return [
        *_check_values(answered),
        *_check_batches([one for one in answered if one.op == "batch"]),
        *_check_pages([one for one in answered if one.op == "range"], answered),
    ]


def _check_values(answered: Sequence[Exchange]) -> Iterator[str]:
    """Each revision of a key has one value, and nobody sees it before it is sent."""
    seen = [(*shown, operation) for operation in answered for shown in _shown(operation)]
    written = {(key, rev): one for key, rev, _, one in seen if one.op in {"set", "incr"}}
    first: dict[tuple[str, int], str | None] = {}
    for key, rev, value, operation in seen:
        if first.setdefault((key, rev), value) != value:
            yield f"{key}: revision {rev} has two values: {first[key, rev]}, {operation}"
        write = written.get((key, rev))
        if write and write.invoked_us > (operation.returned_us or 0):
            yield f"{key}: {value} was seen before it was sent: {operation}"


def _shown(operation: Exchange) -> Iterator[tuple[str, int, str | None]]:
    """Yield the revisions of keys that an answer has shown, with their values."""
    reply = operation.reply
    if operation.op == "range":
        for item in reply["items"]:
            yield text_of(item["key"]) or "", item["mod_rev"], text_of(item["value"])
    elif operation.op in {"set", "get", "incr"} and reply["mod_rev"]:
        shown = operation.request if operation.op == "set" else reply
        yield operation.key, reply["mod_rev"], str(text_of(shown["value"]))


def _check_batches(batches: Sequence[Exchange]) -> Iterator[str]:
    """A read within a batch sees what the batch has written before, or something newer."""
    for batch in batches:
        written: dict[str, int] = {}
        for part, result in zip(batch.request["ops"], batch.reply["results"], strict=True):
            key = part["key"]
            if not result["ok"] or part["op"] == "delete":
                written.pop(key, None)
            elif part["op"] != "get":
                written[key] = result["mod_rev"]
            elif result["found"] and result["mod_rev"] < written.get(key, 0):
                yield f"{key}: a batch reads revision {result['mod_rev']}: {batch}"


def _check_pages(pages: Sequence[Exchange], answered: Sequence[Exchange]) -> Iterator[str]:
    """A page shows all keys as they were at its revision."""
    revisions = defaultdict(list)
    for one in answered:
        if one.op in {"set", "incr"} and one.key in _NEVER_DELETED:
            revisions[one.key].append(one.reply["mod_rev"])
    known: dict[tuple[str, int], Any] = {}
    for page in pages:
        prefix, at_rev = page.request["prefix"], page.reply["at_rev"]
        shown = {text_of(item["key"]) or "": item["mod_rev"] for item in page.reply["items"]}
        late = {key: rev for key, rev in shown.items() if rev > at_rev}
        if late:
            yield f"a page of revision {at_rev} shows later ones: {late}: {page}"
        if known.setdefault((prefix, at_rev), shown) != shown:
            yield f"a page of revision {at_rev} has changed: {page}"
        for key in filter(lambda key: key.startswith(prefix), revisions):
            newest = max((rev for rev in revisions[key] if rev <= at_rev), default=0)
            if shown.get(key, 0) < newest:
                yield f"{key}: revision {newest} is missing at {at_rev}: {page}"


def to_json_value(value: Any) -> Any:
    """Return a reply as JSON would have it, nested values included."""
    if isinstance(value, list):
        return [to_json_value(one) for one in value]
    if isinstance(value, dict):
        return {name: to_json_value(one) for name, one in value.items()}
    return text_of(value)


def text_of(value: Any) -> str | None:
    """Return a value or key as text: MessagePack has bytes, JSON strings."""
    return value.decode() if isinstance(value, bytes) else value
