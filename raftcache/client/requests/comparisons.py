"""Conditions on values, which compare decoded values instead of bytes.

The cluster compares stored bytes, but different programs may encode the same value differently:
JSON with spaces or another order of keys, MessagePack with wider integers. So the client reads the
stored bytes, compares the decoded values, and makes the write conditional on exactly the bytes that
it has read.
"""

import operator
from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final, TypeAlias, TypeVar

from msgspec.structs import replace

from raftcache.errors import Conflict, RequestError, TooLarge

from . import maps
from .interruptions import raise_if_interruption
from .records import Compare, Copy, Delete, Fence, Get, Operation, Outcome, Record, Set, TxnResult
from .specs import OPERATIONS_MAX, RequestBuilder, operations_of
from .steps import REQUESTS, Steps
from .value_codecs import BYTES, STR, Codec, Stored, as_bytes, encoded
from .wire_format import mod_rev_of, record_of

T = TypeVar("T")

ATTEMPTS: Final = 50
"""How often a write is tried while other clients write the key without changing its value."""

_Found: TypeAlias = dict[bytes, Record[bytes]]
_COMPARISONS: Final = {
    "=": operator.eq,
    "==": operator.eq,
    "!=": operator.ne,
    "<": operator.lt,
    ">": operator.gt,
}


def write(
    requests: RequestBuilder[Any], operation: Set | Delete, read: Callable[[maps.Result], T]
) -> Steps[T]:
    """Write or delete a key if its value is ``if_value``.

    The cluster compares bytes, so it reports a conflict if an equal value was encoded differently.
    The write is then sent again, with the revision of that value as its condition.

    ``if_value=None`` matches if the key does not exist or its value is null.
    """
    wanted = operation
    if wanted.if_value is None:
        operation = replace(operation, if_mod_rev=0)
    for _ in range(ATTEMPTS - 1):
        try:
            done: T = yield requests.write(operation, read)
        except Conflict as conflict:
            mod_rev = yield from _matching_revision(requests, wanted, conflict)
        except TooLarge:
            # A stored value may be too large to send: beside the new one, or for a lowered limit.
            if operation.if_value is None:
                raise
            mod_rev = yield from _matching_revision(requests, wanted, None)
        else:
            return done
        operation = replace(operation, if_value=None, if_mod_rev=mod_rev)
    done = yield requests.write(operation, read)
    return done


def _matching_revision(
    requests: RequestBuilder[Any], wanted: Set | Delete, conflict: Conflict | None
) -> Steps[int]:
    """Return the revision of a key that fulfils the conditions of a write.

    Raises:
        Conflict: The key does not fulfil them.
    """
    mod_rev, stored = (None, None) if conflict is None else (conflict.mod_rev, conflict.value)
    if conflict is not None and (mod_rev == 0 or wanted.if_mod_rev not in (None, mod_rev)):
        raise conflict
    if stored is None:  # the reply does not have the value
        record = yield REQUESTS.get(wanted.key, record_of)
        mod_rev, stored = (0, None) if record is None else (record.mod_rev, record.value)
    if (
        not mod_rev
        or stored is None
        or wanted.if_mod_rev not in (None, mod_rev)
        or not is_same(requests.codec, stored, wanted.if_value)
    ):
        message = "the key does not have the expected value"
        raise conflict or Conflict(message, is_write=True, mod_rev=mod_rev, value=stored)
    return mod_rev


def cas(requests: RequestBuilder[Any], operation: Set) -> Steps[int | None]:
    """Write a key if its conditions hold. Return its new revision, or None after a conflict.

    ``if_value=None`` expects a missing key or a null value, unless ``if_mod_rev`` is given.
    """
    try:
        if operation.if_mod_rev is None or operation.if_value is not None:
            return (yield from write(requests, operation, mod_rev_of))
        mod_rev: int = yield requests.write(operation, mod_rev_of)
    except Conflict:
        return None
    return mod_rev


def batch(requests: RequestBuilder[Any], operations: Iterable[Operation]) -> Steps[list[Outcome]]:
    """Send a batch with conditions on values."""
    operations = operations_of(operations)
    if not operations:
        return []
    keys = _conditions(operations)
    if keys:
        found = yield from _read(requests.codec, keys)
        operations = _exact(requests.codec, operations, found)
    outcomes: list[Outcome] = yield requests.batch(operations)
    return outcomes


def txn(
    requests: RequestBuilder[Any],
    compare: Sequence[Compare],
    then: Sequence[Operation],
    otherwise: Sequence[Operation],
    fence: Fence | None,
) -> Steps[TxnResult]:
    """Send a transaction with conditions on values.

    The client evaluates the conditions and sends only the branch that follows, on condition that
    the keys are unchanged.

    Raises:
        Conflict: The keys changed during every attempt. Nothing was written.
    """
    codec = requests.codec
    compare = compare if isinstance(compare, Compare) else list(compare)
    then, otherwise = operations_of(then), operations_of(otherwise)
    spec = requests.txn(compare, then, otherwise, fence)  # raises if an argument is not valid
    keys = [*_conditions(then), *_conditions(otherwise)]
    by_value = not _is_exact(codec) and any(map(_is_of_value, compare))
    if by_value:
        keys += [as_bytes(comparison.key) for comparison in compare]
    for _ in range(ATTEMPTS):
        found = yield from _read(codec, keys)
        if_so, if_not = _exact(codec, then, found), _exact(codec, otherwise, found)
        result: TxnResult
        if not by_value:
            result = yield requests.txn(compare, if_so, if_not, fence) if found else spec
            return result
        broken = next(
            (comparison for comparison in compare if not _holds(codec, comparison, found)), None
        )
        if broken is None:
            unchanged = [
                _unchanged(comparison, found) if _is_of_value(comparison) else comparison
                for comparison in compare
            ]
            result = yield requests.txn(unchanged, if_so, [], fence)
        else:
            result = yield requests.txn([_unchanged(broken, found)], if_not, [], fence)
        if result.succeeded:
            return TxnResult(broken is None, result.results)
    raise Conflict(
        f"the keys of the txn's conditions changed during each of {ATTEMPTS} attempts: try again",
        is_write=True,
    )


def is_same(codec: Codec[Any], stored: bytes, value: object) -> bool:
    """Return whether stored bytes decode to this value."""
    try:
        found = codec.decode(stored)
        if value is None:
            return found is None
        sent = encoded(codec, value)
        return encoded(codec, found) == sent or _equal(found, codec.decode(sent))
    except Exception as error:  # noqa: BLE001 - a codec may raise anything for other bytes
        raise_if_interruption(error)
        return False


def _equal(value: Any, other: Any) -> bool:
    """Compare decoded values. 1, True and 1.0 differ; the order of dict keys does not matter."""
    if type(value) is not type(other):
        return False
    if isinstance(value, dict):
        keys = [{(type(key), key) for key in values} for values in (value, other)]
        return keys[0] == keys[1] and all(_equal(value[key], other[key]) for key in value)
    if isinstance(value, list | tuple):
        return len(value) == len(other) and all(map(_equal, value, other))
    return repr(value) == repr(other) if isinstance(value, float) else bool(value == other)


def _is_exact(codec: Codec[Any]) -> bool:
    """Return whether equal values always have equal bytes."""
    return codec is BYTES or codec is STR


def _is_of_value(compare: Compare) -> bool:
    return compare.field == "value"


def _holds(codec: Codec[Any], compare: Compare, found: _Found) -> bool:
    """Evaluate a condition like the cluster does, but compare decoded values."""
    record = found.get(as_bytes(compare.key))
    to = compare.to
    present: Any
    if compare.field == "value":
        if record is None:
            return False
        present = record.value
        to = encoded(codec, to)
        if is_same(codec, present, compare.to):
            present = to
    elif not isinstance(to, int):
        return True  # the cluster rejects it
    elif compare.field == "exists":
        present = record is not None
    else:
        present = 0 if record is None else getattr(record, compare.field)
    return bool(_COMPARISONS[compare.cmp](present, to))


def _unchanged(compare: Compare, found: _Found) -> Compare:
    """Return the condition that a key has not changed since it was read."""
    record = found.get(as_bytes(compare.key))
    return Compare(compare.key, "mod_rev", "=", 0 if record is None else record.mod_rev)


def _conditions(operations: Sequence[Operation]) -> list[bytes]:
    return [
        as_bytes(operation.key)
        for operation in operations
        if isinstance(operation, Set | Delete) and operation.if_value is not None
    ]


def _read(codec: Codec[Any], keys: Sequence[bytes]) -> Steps[_Found]:
    """Read the stored bytes of ``keys``, so that the client can compare their decoded values.

    Nothing is read if the codec always encodes equal values as equal bytes.
    """
    found: _Found = {}
    asked = [] if _is_exact(codec) else [Get(key) for key in dict.fromkeys(keys)]
    for start in range(0, len(asked), OPERATIONS_MAX):
        part = asked[start : start + OPERATIONS_MAX]
        outcomes = yield REQUESTS.batch(part)
        for get, outcome in zip(part, outcomes, strict=True):
            if isinstance(outcome, RequestError):
                raise outcome
            if outcome is not None:
                found[as_bytes(get.key)] = outcome
    return found


def _exact(codec: Codec[Any], operations: Sequence[Operation], found: _Found) -> list[Operation]:
    """Replace each ``if_value`` with the key's stored bytes, if they decode to an equal value.

    An operation stays unchanged if an earlier operation writes its key, because the bytes in
    ``found`` may be outdated by then.
    """
    exact: list[Operation] = []
    changed: set[bytes] = set()
    for operation in operations:
        key = as_bytes(operation.key)
        record = None if key in changed else found.get(key)
        if (
            isinstance(operation, Set | Delete)
            and operation.if_value is not None
            and record is not None
            and is_same(codec, record.value, operation.if_value)
        ):
            exact.append(replace(operation, if_value=Stored(record.value)))
        else:
            exact.append(operation)
        if not isinstance(operation, Get):
            changed.add(key)
        if isinstance(operation, Copy):
            changed.add(as_bytes(operation.target))
    return exact
