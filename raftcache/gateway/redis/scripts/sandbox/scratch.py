"""A private copy of the keys that scripts use, with the writes that are not committed yet.

The functions of the store execute operations on it, so they mean the same here as at a node. Its
clock is the Unix time at which it was made, and stands still.

The first operation on a key decides what must be fetched, and be unchanged at the commit: nothing
for one that overwrites the key, its existence for a deletion, and otherwise its value. Its deadline
counts only if an operation looks at it. A listing adds the condition that its range has the same
keys, which covers their existence.
"""

from collections.abc import Iterable
from heapq import merge
from itertools import islice
from operator import is_
from typing import Final

import msgspec

from .....client.raw import Fields
from .....errors import TooLarge
from .....limits import COMPARED_KEYS_MAX, GROUP_OPS_MAX
from .....operations import WRITE_OPS
from .....protocol.refusals import Refused
from .....protocol.replies import result_fields
from .....protocol.requests import decode_request
from .....settings import Limits
from .....store.apply import reads, transactions, writes
from .....store.apply.context import (
    ExecutionContext,
    Handler,
    StagedChanges,
    StoreLimits,
    empty_keyspace,
)
from .....store.apply.result_limits import RESULT_BYTES_MAX
from .....store.model.commands import COMMAND_VERSION, RejectedOperation
from .....store.model.records import UNIX_TIME, Span, prefix_end
from .....store.model.results import Failure, SingleResult
from ...commands.databases import unix_ms
from ...commands.effects import first_uses, flattened
from ...commands.plans import Results, condition
from ...limits import SCRIPT_DATA_BYTES_MAX, SCRIPT_KEYS_MAX
from ...resp.replies import LimitError
from ..messages import Changes, Details
from .combined import CombinedWrites
from .fetched import Fetched, OutdatedError
from .listings import Bounds, Listings, Reader
from .partial_copies import PartialCopies
from .writes import merged, without_decisions

_STORE_LIMITS: Final = StoreLimits()
_NO_KEYS: Final = empty_keyspace(_STORE_LIMITS)
"""All copies are changes on top of this, which are never applied to it."""
_NO_KEYS.raise_version(COMMAND_VERSION)
_HANDLERS: Final[dict[type, Handler]] = {
    **reads.HANDLERS,
    **writes.HANDLERS,
    **transactions.HANDLERS,
    RejectedOperation: lambda _context, refused: Failure(refused.error, refused.message),
}
_ON_DEADLINES: Final = frozenset({"stat", "set_deadline", "copy", "group"})
"""The operations that may look at a deadline."""
_SETTING_DEADLINES: Final = frozenset({"set", "set_deadline", "copy"})
_OF_COLLECTIONS: Final = frozenset({"collection", "collection_read"})
_UNKNOWN_TTL_MS: Final = 2**50
"""That of a collection, until an operation looks at it."""
_encode: Final = msgspec.msgpack.Encoder().encode


class FullError(Exception):
    """The copy has exceeded a limit. Earlier scripts on the same copy may have contributed."""


class Scratch:
    """Executes operations on the copy, and fetches the keys that it lacks.

    With ``may_split``, deletions alone may be more than one request can commit.
    """

    def __init__(
        self, read: Reader, value_bytes: int, details: Details, *, may_split: bool = False
    ) -> None:
        self.writes: list[Fields] = []
        """The operations that have changed the copy."""
        self.written_bytes = 0
        self.conditions: list[Fields] = []
        """They hold while all that operations have learned about single keys is true."""
        self.fetched = Fetched(read, details)
        self.listings = Listings(read)
        self.exact_pages: int | None = None
        """If not None, the pages after this many may lose keys (:meth:`ignore_existence`)."""
        self._combined = CombinedWrites()
        self._may_split = may_split
        self._limits = Limits(value_bytes=value_bytes, request_bytes=SCRIPT_DATA_BYTES_MAX)
        self._used: dict[bytes, int] = {}
        """The keys that operations have named, with their sizes. Only they are in the copy."""
        self._used_bytes = 0
        self._only_listed: set[bytes] = set()
        """The used keys whose existence only the condition of a listing checks."""
        self._overwritten: set[bytes] = set()
        """The used keys of which nothing is checked."""
        self._absent: set[bytes] = set()
        """The used keys that are checked not to exist in the cluster."""
        self._unchecked_deadlines: dict[bytes, int] = {}
        """The deadlines in the copy that were fetched, and that nothing has looked at."""
        self._request_bytes = 0
        """The size of the last operations."""
        self._copy = StagedChanges(_NO_KEYS)
        self._partial = PartialCopies(read, lambda key: self._measure([key]), value_bytes // 2)
        handlers = _HANDLERS | dict(self._partial.handlers())
        self._context = ExecutionContext(_NO_KEYS, self._copy, _STORE_LIMITS, handlers)
        self._copy.time_ms = self._context.now_ms = unix_ms()

    def run(self, operations: list[Fields]) -> Results:
        """Execute the operations of a plan, and return their results.

        Raises:
            FullError: The copy or the writes have become too large.
            LimitError: An operation has exceeded a limit.
        """
        self.exact_pages = None
        if not operations:
            return []
        _check_supported(operations)
        if operations[0]["op"] == "range":
            return [*map(self._range, operations)]
        uses = first_uses(operations)
        first = operations[0]
        if not self.fetched.used.pages and (key := _first_collection(operations)):
            self.fetched.expect_collections(key)
        for key, use in uses.items():
            if key not in self._used:
                self._add(key, use, uses)
        if self._unchecked_deadlines:
            self._check_deadlines(operations)
        before = [*map(self._copy.get, uses)] if first["op"] == "collection" else None
        results = self._execute_all(operations)
        if before is not None and all(map(is_, before, map(self._copy.get, uses))):
            return results
        count = len(self.writes)
        self._record(operations, results)
        if len(self.writes) > count:
            self.written_bytes += self._request_bytes
            self._measure(uses)
        return results

    def ignore_existence(self, keys: set[bytes], write_count: int, page_count: int) -> None:
        """Do not check that listed keys still exist, if the last script has only deleted them all.

        The numbers count the writes and pages before the script.
        """
        own = {(write["op"], write["key"]) for write in self.writes[write_count:]}
        if own == {("delete", key) for key in keys}:
            self.exact_pages = page_count

    def changes(self) -> Changes:
        """Return what has to be committed.

        Raises:
            OutdatedError: A listed key was missing when it was read. With a write barrier, the
                conditions of the commit would not detect that.
        """
        if not self.listings.revisions.keys().isdisjoint(self._absent):
            raise OutdatedError
        final = merged([*self._combined], self._string_of, self._absent)
        revisions = (
            [self._revision_of(write["key"]) for write in final] if self._may_split else None
        )
        ranges = self.listings.conditions(self.exact_pages)
        return Changes(final, self.conditions, ranges, revisions=revisions)

    def _string_of(self, key: bytes) -> bytes | None:
        record = self._copy.records.get(key)
        return record.value if record is not None and type(record.value) is bytes else None

    def _revision_of(self, key: bytes) -> int | None:
        """Return the ``mod_rev`` of a key when it was fetched or listed; None: it was not."""
        known = self.fetched.revision(key)
        return self.listings.revisions.get(key) if known is None else known

    def _add(self, key: bytes, use: str, others: Iterable[bytes]) -> None:
        """Put a key into the copy, with as much of it as its first operation needs."""
        if use == "delete" and key in self.listings.revisions:
            self._copy.put(key, b"", None)
            self._only_listed.add(key)
        elif use == "set":
            self._overwritten.add(key)
        elif use != "delete":
            self._load(key, self.fetched.content(key, others))
        elif self._check_existence(key, others):
            self._copy.put(key, b"", None)
        self._measure([key])

    def _check_existence(self, key: bytes, others: Iterable[bytes]) -> bool:
        exists = self.fetched.exists(key, others)
        self.conditions.append(condition(key, "exists", exists))
        if not exists:
            self._absent.add(key)
        return exists

    def _load(self, key: bytes, fetched: Fields) -> None:
        """Put a fetched key into the copy, and note what the commit checks."""
        if not fetched["mod_rev"]:
            self.conditions.append(condition(key, "exists", False))
            self._absent.add(key)
            return
        self.conditions.append(condition(key, "mod_rev", fetched["mod_rev"]))
        is_string = "value" in fetched
        value = fetched["value"] if is_string else self._partial.load(key, fetched)
        ttl_ms = fetched.get("ttl_ms") if is_string else _UNKNOWN_TTL_MS
        deadline_ms = 0 if ttl_ms is None else self._copy.time_ms + max(1, ttl_ms)
        self._copy.put(key, value, None, deadline_ms)
        self._unchecked_deadlines[key] = deadline_ms

    def _check_deadlines(self, operations: list[Fields]) -> None:
        """Prepare the deadlines that operations will look at."""
        for operation in operations:
            name = operation["op"]
            if name not in _ON_DEADLINES:
                continue
            if name == "group":
                self._check_deadlines(operation["do"])
            elif name != "set_deadline" or "if_ttl" in operation or "only" in operation:
                self._check_deadline(operation["key"])

    def _check_deadline(self, key: bytes) -> None:
        """Give a key its exact deadline, unless that is replaced, and note the condition."""
        deadline_ms = self._unchecked_deadlines.pop(key, None)
        record = self._copy.records.get(key)
        if record is None or record.deadline_ms != deadline_ms:
            return
        stat = self.fetched.stat(key) if deadline_ms else {}
        self.conditions.append(condition(key, "deadline_ms", stat.get("deadline_ms") or 0))
        if stat.get("ttl_ms") is None:
            self._copy.touch(key, record, 0)
        else:
            deadline_ms = self._copy.time_ms + max(1, stat["ttl_ms"])
            self._copy.touch(key, record, deadline_ms, UNIX_TIME + stat["unix_ms"])

    def _execute_all(self, operations: list[Fields]) -> Results:
        if len(operations) == 1:
            return [self._execute(operations[0])]
        whole = self._execute({"op": "group", "do": operations})
        results: Results = whole["results"] if whole["ok"] else [whole] * len(operations)
        return results

    def _execute(self, operation: Fields) -> Fields:
        frame = _encode(operation)
        self._request_bytes = len(frame)
        try:
            request = decode_request(frame, self._limits)
        except Refused as refused:
            return _within_limits(Failure(refused.code, refused.message))
        context, command = self._context, request.command or request.query
        context.reply_budget = _STORE_LIMITS.reply_bytes
        context.largest_bytes = context.rewritten_bytes = 0
        context.element_bytes = (
            RESULT_BYTES_MAX - 2 * SCRIPT_DATA_BYTES_MAX
        )  # room for the whole copy
        context.long_integers.clear()
        return _within_limits(transactions.execute_within_limits(context, command))

    def _record(self, operations: list[Fields], results: Results) -> None:
        """Note the writes that have succeeded, and complete the results of ``stat``."""
        for operation, result in zip(operations, results, strict=False):
            name = operation["op"]
            if not result["ok"] or not result.get("changed", True):
                continue
            if name == "group":
                self._record(operation["do"], result["results"])
            elif name == "stat":
                self._complete_stat(operation["key"], result)
            elif name in WRITE_OPS and result.get("deleted", 1) and result.get("copied", True):
                self.writes.append(write := without_decisions(operation))
                self._combined.add(write)
                self._may_split = self._may_split and name == "delete"
                if name in _SETTING_DEADLINES and "keep_ttl" not in operation:
                    self._unchecked_deadlines.pop(operation.get("target") or operation["key"], None)

    def _complete_stat(self, key: bytes, result: Fields) -> None:
        """Mark a deadline as being in Unix time, and count the pages that the copy lacks."""
        if result.get("ttl_ms") is not None:
            result["unix_ms"] = result["unix_ms"] or result["deadline_ms"]
        if result.get("type"):
            result["size"] += self._partial.missing_bytes(key, self.fetched.stat)

    def _measure(self, keys: Iterable[bytes]) -> None:
        """Record the sizes of keys that are new in the copy or have changed; check the limits."""
        used = self._used
        for key in keys:
            record = self._copy.records.get(key)
            size = len(key) + (0 if record is None else len(record.value))
            self._used_bytes += size - used.get(key, 0)
            used[key] = size
        if len(used) - len(self._only_listed) > SCRIPT_KEYS_MAX:
            raise FullError(f"it uses more than {SCRIPT_KEYS_MAX} keys")
        if len(self._combined) > GROUP_OPS_MAX and not self._may_split:
            raise FullError(f"it has more than {GROUP_OPS_MAX} writes")
        if self._used_bytes + self.written_bytes > SCRIPT_DATA_BYTES_MAX:
            raise FullError(f"its keys and writes have more than {SCRIPT_DATA_BYTES_MAX >> 20} MiB")

    def _range(self, operation: Fields) -> Fields:
        """List or count the keys of the cluster, as the writes so far have changed them."""
        prefix, after = operation["prefix"], operation.get("after", b"")
        end = prefix_end(prefix)
        assert end is not None, "a database has an end"
        if operation.get("count_only"):
            return {"ok": True, "count": self._count(prefix, end)}
        limit = operation["limit"]
        keys: list[bytes] = []
        start = max(prefix, after)
        while len(keys) <= limit and start < end:
            page = self.listings.first_page(Bounds(start, end), limit + 2)
            if self.listings.key_count > COMPARED_KEYS_MAX:
                raise FullError(f"it lists more than {COMPARED_KEYS_MAX} keys")
            stop = min(end, page.span.end)
            unused = (key for key in page.keys_in(start, stop) if key not in self._used)
            own = (key for key, _ in self._copy.scan(Span(start, stop), {}))
            keys += islice(filter(after.__ne__, merge(unused, own)), limit + 1 - len(keys))
            start = stop
        self.fetched.expected |= dict.fromkeys(keys)
        items = [{"key": key, "type": self._type_of(key)} for key in keys[:limit]]
        return {"ok": True, "items": items, "more": len(keys) > limit}

    def _type_of(self, key: bytes) -> str | None:
        """Return the type of a listed key; None for a string."""
        record = self._copy.records.get(key)
        return (
            self.listings.types.get(key) if record is None else getattr(record.value, "type", None)
        )

    def _count(self, start: bytes, end: bytes) -> int:
        count = self.listings.count(Bounds(start, end))
        span = Span(start, end)
        unknown = [key for key in self._overwritten if key in span]
        for key in unknown:
            self._check_existence(key, unknown)
            self._overwritten.remove(key)
        existed = sum(key in span and key not in self._absent for key in self._used)
        return count - existed + self._copy.count(span, {})


def _check_supported(operations: list[Fields]) -> None:
    if operations[0]["op"] == "delete_range":
        raise LimitError("ERR a database can't be flushed by a script, or in its transaction")
    if len(operations) > GROUP_OPS_MAX:
        raise LimitError(f"ERR in a script, a command can have at most {GROUP_OPS_MAX} keys")


def _within_limits(result: SingleResult) -> Fields:
    """Return the fields of a result, unless its operation has exceeded a limit."""
    if type(result) is Failure and result.error == TooLarge.code:
        raise LimitError(f"ERR {result.message}")
    return result_fields(result)


def _first_collection(operations: list[Fields]) -> bytes | None:
    """Return the key of the first operation on a collection, if there is one."""
    keys = (part["key"] for part in flattened(operations) if part["op"] in _OF_COLLECTIONS)
    return next(keys, None)
