"""Records the history of a run as operations of the checker, and finds the errors in it.

A batch is not atomic, so it becomes one operation for each of its parts, with the same call and
return. A range becomes a read of every key that it could have shown. Keys may expire when their TTL
has passed by the fastest clock of any leader, and keys of a session at any time.

Local reads, pages of past revisions and the order within a batch are checked by the revisions in
the answers. A revision is one change of the store, so no search is needed.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any, Literal, NamedTuple

from ...checker.history import Operation, Result, Text
from ...checker.linearizability import Verdict, check
from ...generator import Fields, arguments_of
from ..profile import Profile
from ..world.scheduler import NORMAL_RATE
from .requests import COUNTERS, KEYS, REGISTERS

FINAL = -1
"""The number of the client that reads all keys at the end."""
RATE_MAX = 2_000
"""The fastest rate of a clock, in thousandths."""
_RESULTS = {
    "get": ("found", "value", "mod_rev", "create_rev"),
    "expire": ("found",),
    "incr": ("value", "mod_rev"),
    "delete": ("deleted",),
    "set": ("mod_rev", "created"),
    "claim_job": ("job", "attempt", "create_rev", "more"),
}
"""The fields of an answer that are checked, by operation."""
_NEVER_DELETED = frozenset({*REGISTERS, *COUNTERS})


@dataclass(slots=True, eq=False)
class OpenRequest:
    """A request whose outcome its client does not know yet."""

    client: int
    node: str
    op: str
    fields: Fields
    sent_us: int


class _Page(NamedTuple):
    """The revisions of the keys in the answer to a ``range``."""

    prefix: str
    at_rev: int
    shown: dict[str, int]


class RunHistory:
    """The operations of all clients of a run."""

    def __init__(self, profile: Profile) -> None:
        self.request_count = 0
        rates = (*profile.clock_rates, RATE_MAX if "clock_rate" in profile.faults else 0)
        self._clock_rate = None if "clock_jump" in profile.faults else max(NORMAL_RATE, *rates)
        self._open: dict[OpenRequest, None] = {}
        self._ended: list[Operation] = []
        self._stale_reads: list[Operation] = []
        """Reads that need not be linearizable."""
        self._pages: list[_Page] = []
        self._batch_errors: list[str] = []

    def begin(self, request: OpenRequest) -> None:
        """Add a request. Its outcome is unknown until :meth:`end`."""
        self.request_count += 1
        self._open[request] = None

    def end(self, request: OpenRequest, reply: Fields, now_us: int) -> None:
        """Record the reply to a request, if that has begun and not ended."""
        if request not in self._open:
            return
        del self._open[request]
        operations = self._operations_of(request, reply, now_us)
        (self._stale_reads if _may_be_stale(request) else self._ended).extend(operations)
        if request.op == "batch":
            self._batch_errors += _check_batch(operations)
        elif request.op == "range" and reply["ok"]:
            shown = {text_of(item["key"]) or "": item["mod_rev"] for item in reply["items"]}
            self._pages.append(_Page(request.fields["prefix"], reply["at_rev"], shown))

    def add(self, operation: Operation) -> None:
        """Add an operation that has ended, of a client that does not use the native protocol."""
        self.request_count += 1
        self._ended.append(operation)

    def operations(self) -> list[Operation]:
        """Return all operations that must be linearizable."""
        unanswered = [request for request in self._open if not _may_be_stale(request)]
        unknown = [
            operation for request in unanswered for operation in self._operations_of(request, {}, 0)
        ]
        return [*self._ended, *unknown]

    def errors(self) -> list[str]:
        """Return the errors in the history, in sentences."""
        answered = [
            operation
            for operation in (*self._ended, *self._stale_reads)
            if operation.outcome == "ok"
        ]
        return [
            *_check_values(answered),
            *self._batch_errors,
            *_check_pages(self._pages, answered),
            *_check_linearizable(self.operations()),
        ]

    def _operations_of(self, request: OpenRequest, reply: Fields, now_us: int) -> list[Operation]:
        operations = []
        for op, fields, result in _parts(request, reply):
            outcome = _outcome(result)
            operation = Operation(
                client="final" if request.client == FINAL else f"c{request.client}",
                op=op,  # type: ignore[arg-type]  # the protocol has the same names
                key=fields.get("key", ""),
                args=arguments_of(fields, clock_rate=self._clock_rate),
                outcome=outcome,
                call_ns=request.sent_us * 1_000,
                return_ns=None if outcome == "unknown" else now_us * 1_000,
                result=_result(op, fields, result, outcome),
                error=result.get("error"),
                node=request.node,
            )
            operations.append(operation)
        return operations


def _may_be_stale(request: OpenRequest) -> bool:
    return request.fields.get("read") == "local" or "at_rev" in request.fields


def _parts(request: OpenRequest, reply: Fields) -> Iterator[tuple[str, Fields, Fields]]:
    """Yield the operations of a request, each with its fields and its result."""
    fields = request.fields
    if request.op == "batch":
        results = reply.get("results") or [reply] * len(fields["ops"])
        for part, result in zip(fields["ops"], results, strict=True):
            yield part["op"], part, result
    elif request.op == "range":
        items = {text_of(item["key"]): item for item in reply.get("items", ())}
        for key in KEYS:
            if key.startswith(fields["prefix"]):
                yield "get", {"key": key}, {**reply, **items.get(key, {}), "found": key in items}
    else:
        yield request.op, fields, reply


def _outcome(reply: Fields) -> Literal["ok", "failed", "unknown"]:
    if reply.get("ok"):
        return "ok"
    return "failed" if reply.get("applied") == "no" else "unknown"


def _result(op: str, request: Fields, reply: Fields, outcome: str) -> Result:
    if outcome != "ok":
        if reply.get("error") != "conflict":
            return Result()
        shown = {**reply, "found": reply["value"] is not None}
        names = _RESULTS["get"][:3] if shown["found"] else ("found",)
    elif op == "delete_range":
        return Result(count=reply["deleted"])
    elif op == "txn":
        done = request["then" if reply["succeeded"] else "else"]
        results = zip(done, reply["results"], strict=True)
        return Result(
            succeeded=reply["succeeded"],
            results=tuple(_result(part["op"], part, result, "ok") for part, result in results),
        )
    else:
        shown = reply
        names = _RESULTS[op] if reply.get("found", True) else ("found",)
    fields = {name: shown[name] for name in names}
    if "value" in fields:
        fields["value"] = str(text_of(fields["value"]))
    if "deleted" in fields:
        fields["deleted"] = bool(fields["deleted"])
    return Result(**fields)


def _check_linearizable(operations: Sequence[Operation]) -> list[str]:
    """The operations on each key fit one order."""
    found = check(operations)
    return [breach.sentence for breach in found.breaches] + [
        f"{fault.key}: {len(fault.operations)} operations fit no order (linearizability)"
        if fault.verdict is Verdict.INVALID
        else f"{fault.key}: whether {len(fault.operations)} operations fit an order is not known"
        for fault in found.faults
    ]


def _check_values(answered: Sequence[Operation]) -> Iterator[str]:
    """Each revision of a key has one value, and nobody sees it before it is sent."""
    seen = [answer for answer in answered if answer.result.mod_rev]
    written = {(answer.key, answer.result.mod_rev): answer for answer in seen if answer.op != "get"}
    first: dict[tuple[Text, int | None], Text | None] = {}
    for operation in seen:
        key = operation.key
        rev = operation.result.mod_rev
        value = operation.args.value if operation.op == "set" else operation.result.value
        if first.setdefault((key, rev), value) != value:
            yield f"{key}: revision {rev} has two values: {first[key, rev]}, {operation}"
        write = written.get((key, rev))
        if write and write.call_ns > (operation.return_ns or 0):
            yield f"{key}: {value} was seen before it was sent: {operation}"


def _check_batch(parts: Sequence[Operation]) -> Iterator[str]:
    """A read within a batch sees what the batch has written before, or something newer."""
    written: dict[Text, int] = {}
    for part in parts:
        rev = part.result.mod_rev or 0
        if part.outcome != "ok" or part.op == "delete":
            written.pop(part.key, None)
        elif part.op != "get":
            written[part.key] = rev
        elif part.result.found and rev < written.get(part.key, 0):
            yield f"{part.key}: a batch reads revision {rev}: {parts}"


def _check_pages(pages: Sequence[_Page], answered: Sequence[Operation]) -> Iterator[str]:
    """A page shows all keys as they were at its revision."""
    revisions = defaultdict(list)
    for operation in answered:
        if operation.op in {"set", "incr"} and operation.key in _NEVER_DELETED:
            revisions[str(operation.key)].append(operation.result.mod_rev or 0)
    known: dict[tuple[str, int], Any] = {}
    for page in pages:
        prefix, at_rev, shown = page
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
        return [to_json_value(item) for item in value]
    if isinstance(value, dict):
        return {name: to_json_value(item) for name, item in value.items()}
    return text_of(value)


def text_of(value: Any) -> str | None:
    """Return a value or key as text: MessagePack has bytes, JSON strings."""
    return value.decode(errors="backslashreplace") if isinstance(value, bytes) else value
