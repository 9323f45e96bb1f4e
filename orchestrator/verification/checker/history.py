"""The format of recorded histories: one operation per line, readable by any checker.

docs/internals/history-format.md describes the format for other programs. Its rules:

- Line 1 is the header. Each further line is one operation, with its call and its answer.
- Every operation that was started has a line. A missing write could make a read look wrong.
- The reader refuses what it doesn't know, and names the line: ignoring a condition or an operation
would make the verdict worthless.
"""

from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import BinaryIO, Literal, TypeAlias, get_args

import msgspec

from .collection_model import COMMANDS

SCHEMA = 1
"""Increase this number when a reader of the old schema would misunderstand a new history."""

EARLY_MS = 2
"""Clocks and timestamps have whole milliseconds."""

OBSERVING_ERRORS = frozenset({"conflict", "wrong_type", "out_of_range"})
"""Refusals that depend on the key's state, and so reveal it as a read does."""

ANSWERS = frozenset({"conflict", "fenced", "aborted", "wrong_type"})
"""Errors that are the answer to a condition, and no failure of the request."""

UNCHANGING = frozenset(
    {
        "get",
        "expire",
        "mark",
        "collection_read",
        "session_open",
        "session_keepalive",
        "session_close",
    }
)
"""Operations that change no value and no revision."""

DERIVING = frozenset({"append", "incr_float", "copy"})
"""Operations that can write a value that is in no request, other than an integer."""

COMPOUND = frozenset({"txn", "group"})

ON_COLLECTIONS = frozenset({"collection", "collection_read"})
"""Commands of Redis on a list, a hash, a set or a sorted set."""

KeyOp: TypeAlias = Literal[
    "get", "set", "delete", "incr", "expire", "append", "incr_float", "copy", "set_deadline", "mark"
]


class HistoryError(Exception):
    """A history that can't be read or contradicts itself. The message says where."""


class Binary(msgspec.Struct, frozen=True):
    """Bytes that are not UTF-8; ``b64`` is their base64. Text is always written as a string."""

    b64: bytes

    def __post_init__(self) -> None:
        """Refuse text: equal keys and values must have equal representations."""
        try:
            self.b64.decode()
        except UnicodeDecodeError:
            return
        raise ValueError("valid UTF-8 is written as a string, never as `b64`")


Text: TypeAlias = str | Binary
"""A key or a value. Its representation in JSON is unique."""


class Header(msgspec.Struct, frozen=True, kw_only=True):
    """The first line. Unknown fields are ignored."""

    schema: int = SCHEMA
    kind: Literal["history"] = "history"
    started_ns: int | None = None
    """When the load began, on the operations' clock; None: with the first call."""
    name: str = ""
    """The name of the run, for reports."""
    early_ms: int = EARLY_MS
    """Keys and sessions may expire this much before their TTL ends, because clocks differ."""


class Fence(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A condition: the key exists and was created at this revision."""

    key: Text
    create_rev: int


class Compare(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """One comparison of a ``txn`` or a ``group``."""

    key: Text
    field: Literal[
        "value", "mod_rev", "create_rev", "key_version", "exists", "deadline_ms", "mark", "count"
    ]
    cmp: Literal["=", "!=", "<", ">"] = "="
    to: Text | int | bool
    end: Text | None = None
    """For ``count``: the first key after the range that starts with ``key``."""
    max_create_rev: int | None = None


class Arguments(
    msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True
):
    """The arguments of an operation. Each operation uses some of them."""

    value: Text | None = None
    """What a ``set`` or an ``append`` writes, what an ``incr_float`` adds, or a claim's token."""
    by: int = 1
    """What an ``incr`` adds."""
    if_mod_rev: int | None = None
    """Condition of a ``set`` or ``delete``: the key's revision; 0: the key must not exist."""
    if_value: Text | None = None
    """Condition of a ``set`` or ``delete``: the key's value."""
    ttl_ms: int | None = None
    """The TTL of the key or session. For ``expire``, None removes the TTL."""
    sliding: bool = False
    """Each read renews the TTL; it may end a tenth early."""
    session: int | None = None
    """The session that a key or a claim is bound to, or the session to renew or close."""
    fence: Fence | None = None
    prefix: Text | None = None
    """For ``delete_range``: either this, or ``start`` and ``end`` (exclusive). For ``claim_job``:
    the queue."""
    start: Text | None = None
    end: Text | None = None
    compare: tuple[Compare, ...] = ()
    then: tuple["Part", ...] = ()
    otherwise: tuple["Part", ...] = msgspec.field(default=(), name="else")
    offset: int | None = None
    """Where an ``append`` writes; None: at the end."""
    target: Text = ""
    """For ``copy``, like ``move`` and ``replace``."""
    move: bool = False
    replace: bool = True
    if_ttl: bool | None = None
    """Condition of a ``set_deadline``, like ``only``."""
    only: Literal["later", "earlier"] | None = None
    max_attempts: int | None = None
    """For ``claim_job``."""
    command: tuple[str, ...] = ()
    """For a collection: the name of the command in lower case, and its arguments after the key."""


class Part(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """One operation of a ``txn`` or a ``group``."""

    op: Literal[KeyOp, "group"]
    key: Text = ""
    args: Arguments = Arguments()


class Result(
    msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True
):
    """The result of an operation. Missing fields are unknown, and not checked.

    ``value`` and ``mod_rev`` describe the key after the operation: what a ``get`` found, the sum of
    an ``incr``, or the state when a condition failed.
    """

    found: bool | None = None
    """For ``get``, and for a ``conflict`` without a key."""
    value: Text | None = None
    mod_rev: int | None = None
    """The store's revision with this change. It rises with every change of any key."""
    created: bool | None = None
    """For ``set``: there was no key before."""
    deleted: bool | None = None
    """For ``delete``: there was a key before."""
    prev: Text | msgspec.UnsetType | None = msgspec.UNSET
    """The value before a ``set`` or ``delete``, if it was requested; None: there was no key."""
    create_rev: int | None = None
    """For ``get`` and ``claim_job``: the revision that created the key or the claim."""
    key_version: int | None = None
    """For ``get``: the number of changes since the key was created, its creation included."""
    count: int | None = None
    """For ``delete_range``: the number of deleted keys."""
    session: int | None = None
    """For ``session_open``."""
    succeeded: bool | None = None
    """For ``txn`` and ``group``: whether all comparisons held."""
    results: tuple["Result", ...] = ()
    """For ``txn`` and ``group``: the results of the operations that were done."""
    error: str | None = None
    """For an operation of a ``group`` that failed."""
    size: int | None = None
    """For ``append``: the new length."""
    copied: bool | None = None
    changed: bool | None = None
    """For ``set_deadline``: the key existed, and the conditions held."""
    mark: int | None = None
    job: int | None = None
    """For ``claim_job``, like ``attempt`` and ``more``; None: it has claimed no job."""
    attempt: int | None = None
    more: bool | None = None
    reply: str | int | list[str] | None = None
    """For a collection: the reply in RESP2."""


class Operation(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One operation, from its call to its answer. Unknown fields are ignored."""

    client: str
    op: Literal[
        KeyOp,
        "delete_range",
        "txn",
        "group",
        "claim_job",
        "collection",
        "collection_read",
        "session_open",
        "session_keepalive",
        "session_close",
    ]
    key: Text = ""
    """Empty if there are several keys, or none."""
    args: Arguments = Arguments()
    outcome: Literal["ok", "failed", "unknown"]
    """``failed``: it has no effect, now or later. ``unknown``: it may have taken effect, may still
    do so at any time, or never."""
    call_ns: int
    """When the client started to send. All times of a history are from one monotonic clock."""
    return_ns: int | None = None
    """When the client had its answer, or gave up. None only for ``unknown``."""
    result: Result = Result()
    error: str | None = None
    """The error's code, unless ``outcome`` is ``ok``."""
    node: str | None = None
    """The node that received the request."""

    @property
    def observes(self) -> bool:
        """Whether the answer reveals the key's state."""
        if self.outcome == "failed":
            return self.error in OBSERVING_ERRORS and self.op not in COMPOUND
        return self.outcome == "ok"

    @property
    def mutates(self) -> bool:
        """Whether the operation took effect, or may have."""
        if self.outcome == "failed" or self.op in UNCHANGING:
            return False
        parts = (*self.args.then, *self.args.otherwise)
        return self.op not in COMPOUND or any(part.op not in UNCHANGING for part in parts)


def executed(operation: Operation) -> Iterator[Operation]:
    """Yield the operations that a ``txn`` or ``group`` did or may have done; any other as it is."""
    if operation.op not in COMPOUND:
        yield operation
        return
    args = operation.args
    result = operation.result
    if operation.outcome == "ok":
        parts = args.then if result.succeeded else args.otherwise
        results = result.results
    else:
        parts = (*args.then, *args.otherwise)
        results = (Result(),) * len(parts)
    for part, own in zip(parts, results, strict=True):
        yield from executed(as_operation(part, own, operation))


def as_operation(part: Part, result: Result, whole: Operation) -> Operation:
    """Return a part of a ``txn`` or a ``group`` as an operation with the same client and times."""
    outcome = whole.outcome if result.error is None else "failed"
    return msgspec.structs.replace(
        whole, op=part.op, key=part.key, args=part.args, result=result, outcome=outcome
    )


class History(msgspec.Struct, frozen=True):
    """A whole recorded run."""

    header: Header
    operations: tuple[Operation, ...]

    @property
    def start_ns(self) -> int:
        """The zero of reported times."""
        if self.header.started_ns is not None:
            return self.header.started_ns
        return min((operation.call_ns for operation in self.operations), default=0)


class _Marks(msgspec.Struct):
    """Fields that a header must have, though ``Header`` has defaults for them."""

    schema: int
    kind: Literal["history"]


_operation_decoder = msgspec.json.Decoder(Operation)
_encoder = msgspec.json.Encoder()


def text(data: bytes) -> Text:
    """Return the representation of ``data``: a string if it is UTF-8."""
    try:
        return data.decode()
    except UnicodeDecodeError:
        return Binary(data)


class HistoryWriter:
    """Writes a history to a file, line by line. It doesn't close the file."""

    def __init__(self, file: BinaryIO, header: Header | None = None) -> None:
        self._file = file
        file.write(_encoder.encode(header if header is not None else Header()) + b"\n")

    def write(self, operation: Operation) -> None:
        """Add an operation that has ended. Add unfinished operations last, as ``unknown``."""
        self._file.write(_encoder.encode(operation) + b"\n")


def read_history(path: Path) -> History:
    """Read a file.

    Raises:
        HistoryError: a line is incomplete, invalid, or has another schema.
    """
    with path.open("rb") as file:
        try:
            header = read_header(file)
            return History(header, tuple(read_operations(file)))
        except HistoryError as error:
            raise HistoryError(f"{path}, {error}") from None


def read_header(lines: Iterator[bytes]) -> Header:
    """Read line 1.

    Raises:
        HistoryError: the line is not the header of a history with this schema.
    """
    line = next(lines, b"")
    try:
        schema = msgspec.json.decode(line, type=_Marks).schema
        if schema != SCHEMA:
            raise HistoryError(f"line 1: schema {schema}, but this program reads {SCHEMA}")
        return msgspec.json.decode(line, type=Header)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise HistoryError(f"line 1: not the header of a history: {error}") from None


def read_operations(lines: Iterable[bytes]) -> Iterator[Operation]:
    """Yield the operations one by one, without keeping them in memory.

    Raises:
        HistoryError: a line is incomplete, invalid, or contradicts itself.
    """
    for number, line in enumerate(lines, 2):
        try:
            operation = _operation_decoder.decode(line)
        except (msgspec.DecodeError, UnicodeDecodeError) as error:
            if not line.endswith(b"\n"):
                raise HistoryError(
                    f"line {number}: cut off: the recorder stopped before it had written all "
                    "operations, so this history cannot be checked"
                ) from None
            raise HistoryError(f"line {number}: {error}") from None
        fault = _fault(operation)
        if fault is not None:
            raise HistoryError(f"line {number}: {fault}")
        yield operation


def _fault(operation: Operation) -> str | None:
    """Return what is contradictory about an operation."""
    if operation.return_ns is None:
        if operation.outcome != "unknown":
            return f"`return_ns` is missing, though the outcome is `{operation.outcome}`"
    elif operation.return_ns < operation.call_ns:
        return "`return_ns` is before `call_ns`: the times must be of one monotonic clock"
    return _fault_of_request(operation) or _fault_of_result(operation)


def _fault_of_request(request: Operation | Part) -> str | None:
    op = request.op
    args = request.args
    for name in _REQUIRED_ARGUMENTS.get(op, ()):
        if getattr(args, name) is None:
            return f"{_a(op)} needs `args.{name}`"
    if op in _KEYED and not request.key:
        return f"{_a(op)} needs `key`"
    if op in ON_COLLECTIONS:
        return _fault_of_command(op, args.command)
    if op == "copy" and not args.target:
        return "a `copy` needs `args.target`"
    if args.offset is not None and args.offset < 0:
        return "`args.offset` is negative"
    if op == "delete_range" and args.prefix is None and args.start is None:
        return "a `delete_range` needs `args.prefix`, or `args.start` and `args.end`"
    return _first_in(op, map(_fault_of_request, (*args.then, *args.otherwise)))


def _fault_of_command(op: str, words: tuple[str, ...]) -> str | None:
    names = [name for name, command in COMMANDS.items() if command.writes == (op == "collection")]
    if not words or words[0] not in names:
        return f"`args.command` of {_a(op)} begins with one of {', '.join(names)}"
    kinds = COMMANDS[words[0]].arguments
    if len(kinds) != len(words) - 1 or any(
        kind == "i" and number(word) is None for kind, word in zip(kinds, words[1:], strict=True)
    ):
        wanted = ", ".join("an integer" if kind == "i" else "text" for kind in kinds)
        return f"the arguments of `{words[0]}` are: {wanted or 'none'}"
    return None


def _fault_of_result(operation: Operation) -> str | None:
    if operation.outcome != "ok":
        return None
    op = operation.op
    result = operation.result
    for name in _REQUIRED.get(op, ()):
        if getattr(result, name) is None:
            return f"{_a(op)} that is ok needs `result.{name}`"
    if op == "get" and result.found and result.value is None:
        return "a `get` that found something needs `result.value`"
    if op == "incr" and number(result.value) is None:
        return "an `incr` that is ok needs its sum in `result.value`, as decimal text"
    if op == "session_open" and (result.session is None or operation.args.ttl_ms is None):
        return "a `session_open` that is ok needs `args.ttl_ms` and `result.session`"
    if result.job is not None and not (result.attempt and result.create_rev):
        return "a `claim_job` with a job needs `result.attempt` and `result.create_rev`"
    return _fault_of_parts(operation) if op in COMPOUND else None


def _fault_of_parts(operation: Operation) -> str | None:
    op = operation.op
    result = operation.result
    parts = operation.args.then if result.succeeded else operation.args.otherwise
    if len(parts) != len(result.results):
        return f"a `{op}` that did {len(parts)} operations has {len(result.results)} results"
    done = (as_operation(*pair, operation) for pair in zip(parts, result.results, strict=True))
    return _first_in(op, map(_fault_of_result, done))


def _first_in(op: str, faults: Iterable[str | None]) -> str | None:
    return next((f"in a `{op}`: {fault}" for fault in faults if fault is not None), None)


def _a(op: str) -> str:
    return f"{'an' if op[0] in 'aei' else 'a'} `{op}`"


_KEYED = ON_COLLECTIONS.union(get_args(KeyOp))
_REQUIRED_ARGUMENTS = {
    **dict.fromkeys(("set", "append", "incr_float"), ("value",)),
    "claim_job": ("prefix", "value", "max_attempts"),
}
_REQUIRED = {
    "get": ("found",),
    "expire": ("found",),
    "append": ("size",),
    "incr_float": ("value",),
    "copy": ("found", "copied"),
    "set_deadline": ("changed",),
    "mark": ("mark",),
    "claim_job": ("more",),
    "txn": ("succeeded",),
    "group": ("succeeded",),
}
"""The fields that the result of a successful operation must have."""
_DIGITS_MAX = 20
"""The longest spelling of a signed 64-bit integer."""


def number(value: Text | None) -> int | None:
    """Return the integer that ``value`` spells in canonical decimal, or None.

    Canonical: no plus sign, no leading zero, no minus zero, no space. Whatever has too many digits
    for 64 bits is one and the same huge number: no sum with it can be in range.
    """
    if not isinstance(value, str):
        return None
    digits = value[1:] if value[:1] == "-" else value
    if not digits.isascii() or not digits.isdigit() or (digits[0] == "0" and value != "0"):
        return None
    if len(value) > _DIGITS_MAX:
        return 2**127 if digits is value else -(2**127)
    return int(value)
