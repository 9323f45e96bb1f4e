"""Executes the commands that change a single key.

A command that fails returns a :class:`Failure` and changes nothing. Deadlines are counted from the
time stamp of the log entry.
"""

from collections.abc import Mapping, Sequence
from typing import Final

from raftcache.common.process.progress import report_progress
from raftcache.limits import INT64_MAX, INT64_MIN
from raftcache.operations import PINNED_SUFFIX
from raftcache.store import long_double
from raftcache.store.model.commands import (
    AnyEvict,
    Append,
    Copy,
    Delete,
    Evict,
    EvictByPolicy,
    Expire,
    Incr,
    IncrExpiring,
    IncrFloat,
    IncrStrictly,
    Set,
    SetDeadline,
    SetExpiring,
    SetKeepingTtl,
    SetWithOptions,
    Touch,
)
from raftcache.store.model.records import (
    COPIED_BYTES_MAX,
    DELETE,
    EVICT,
    EXPIRE,
    UNIX_TIME,
    Record,
    Value,
)
from raftcache.store.model.results import (
    AppendResult,
    CopyResult,
    DeadlineResult,
    DeleteResult,
    ExpireResult,
    Failure,
    IncrFloatResult,
    IncrResult,
    SetResult,
    SingleResult,
    wrong_type,
)
from raftcache.store.state.keyspace import NOTIFICATIONS_VERSION
from raftcache.store.state.open_transactions import ALL_PAGES

from .context import REWRITTEN_BYTES_MAX, ExecutionContext, Handler

_INTEGERS: Final = range(INT64_MIN, INT64_MAX + 1)
_INTEGER_DIGITS_MAX: Final = 20  # a sign and 19 digits
_EVICTED: Final = ExpireResult(found=True)
_NOT_EVICTED: Final = ExpireResult(found=False)
_TTL_MS_MAX: Final = 2**62
"""A longer time to live is shortened to this, so that its deadline fits in a record."""
_NO_DEADLINE: Final = 2**64
"""Later than any time that a command can ask for."""
_REWRITE_TOO_LARGE: Final = Failure(
    "too_large",
    f"one request adds at most {REWRITTEN_BYTES_MAX} bytes by copies and offsets: this operation "
    "changed nothing; send it in another request",
)


def set_value(
    context: ExecutionContext,
    command: Set | SetExpiring | SetWithOptions | SetKeepingTtl,
    deadline_ms: int = 0,
    ttl_ms: int = 0,
    session: int = 0,
) -> SingleResult:
    """Execute a ``set``: store the value if the command's conditions hold.

    ``deadline_ms`` is when the key expires, ``ttl_ms`` is its sliding time to live, and ``session``
    is the session to which it is bound. For each of them, 0 means none.
    """
    key = command.key
    view = context.view
    before = view.get(key)
    if command.prev and before is not None and not isinstance(before.value, bytes):
        return wrong_type(before.value.type)
    if command.if_mod_rev is not None or command.if_value is not None:
        conflict = _conflict(context, before, command.if_mod_rev, command.if_value)
        if conflict is not None:
            return conflict
    if ttl_ms or session:
        record = view.put(key, command.value, before, deadline_ms, ttl_ms=ttl_ms, session=session)
    else:  # Keyword arguments cost time, and most keys need none.
        record = view.put(key, command.value, before, deadline_ms)
    if not command.prev:
        return SetResult(record.mod_rev, before is None)
    return SetResult(record.mod_rev, before is None, *_previous(context, before))


def set_expiring(context: ExecutionContext, command: SetExpiring) -> SingleResult:
    """Store a value that expires."""
    return set_value(context, command, context.view.time_ms + command.ttl_ms)


def set_with_options(context: ExecutionContext, command: SetWithOptions) -> SingleResult:
    """Store a value with a sliding time to live, or as an ephemeral key."""
    session = command.session
    if session is not None:
        refusal = context.keyspace.sessions.refusal_to_bind(session, command.key)
        if refusal is not None:
            return refusal
    ttl_ms = command.ttl_ms
    deadline_ms = 0 if ttl_ms is None else context.view.time_ms + ttl_ms
    sliding_ttl_ms = ttl_ms if ttl_ms is not None and command.sliding else 0
    return set_value(context, command, deadline_ms, sliding_ttl_ms, session or 0)


def set_keeping_ttl(context: ExecutionContext, command: SetKeepingTtl) -> SingleResult:
    """Store a value. An existing key keeps its time to live and its session."""
    before = context.view.get(command.key)
    if before is None:
        return set_value(context, command)
    return set_value(context, command, before.deadline_ms, before.ttl_ms, before.session)


def delete(context: ExecutionContext, command: Delete) -> SingleResult:
    """Remove a key if the conditions hold."""
    before = context.view.get(command.key)
    if command.prev and before is not None and not isinstance(before.value, bytes):
        return wrong_type(before.value.type)
    if command.if_mod_rev is not None or command.if_value is not None:
        conflict = _conflict(context, before, command.if_mod_rev, command.if_value)
        if conflict is not None:
            return conflict
    if before is not None:
        context.view.remove(command.key, before)
    deleted = 0 if before is None else 1
    if not command.prev:
        return DeleteResult(deleted)
    return DeleteResult(deleted, *_previous(context, before))


def _previous(context: ExecutionContext, before: Record | None) -> tuple[bytes | None, bool, bool]:
    """Return the result fields for the previous value: ``prev``, ``has_prev``, ``prev_omitted``.

    The value is omitted if it does not fit in the reply.
    """
    prev = None if before is None else before.value
    assert prev is None or isinstance(prev, bytes), "a collection was refused"
    return (prev, True, False) if context.fits_reply(prev) else (None, False, True)


def _conflict(
    context: ExecutionContext, before: Record | None, if_mod_rev: int | None, if_value: bytes | None
) -> Failure | None:
    """Return the condition that is not met, or None if both are met."""
    mod_rev = 0 if before is None else before.mod_rev
    value = None if before is None else before.value
    if if_mod_rev is not None and if_mod_rev != mod_rev:
        unmet = f"`if_mod_rev` is {if_mod_rev}"
    elif if_value is not None and if_value != value:
        unmet = "`if_value` is another value"
    else:
        return None
    now = "does not exist" if before is None else f"has mod_rev {mod_rev}"
    string = value if isinstance(value, bytes) else None
    fits = string is value and context.fits_reply(string)
    return Failure(
        "conflict",
        f"{unmet}, but the key {now}: nothing was changed; read the key again and decide again",
        mod_rev=mod_rev,
        value=string if fits else None,
        value_omitted=not fits,
    )


def increment(
    context: ExecutionContext, command: Incr | IncrExpiring | IncrStrictly, deadline_ms: int = 0
) -> SingleResult:
    """Add to the integer under a key; a key that this creates gets the deadline."""
    key = command.key
    before = context.view.get(key)
    old = b"0" if before is None else before.value
    if not isinstance(old, bytes):
        return wrong_type(old.type)
    number = _integer_in(context, old)
    if number is None or (type(command) is IncrStrictly and number not in _INTEGERS):
        return Failure(
            "wrong_type", "`incr` needs a value that is a decimal integer, such as 0 or -17"
        )
    number += command.by
    if number not in _INTEGERS:
        return Failure("out_of_range", "the sum does not fit in a signed 64-bit integer")
    record = replace_value(context, key, b"%d" % number, before, deadline_ms)
    return IncrResult(number, record.mod_rev)


def _integer_in(context: ExecutionContext, value: bytes) -> int | None:
    """Return ``value`` as an integer, or None if it is not an integer.

    A long value must be scanned completely to choose the right error. So its result is cached until
    the end of the log entry.
    """
    if len(value) <= COPIED_BYTES_MAX:
        return parse_integer(value)
    if value not in context.long_integers:  # A bytes object remembers its hash.
        context.long_integers[value] = parse_integer(value)
        report_progress()
    return context.long_integers[value]


def replace_value(
    context: ExecutionContext, key: bytes, value: Value, before: Record | None, deadline_ms: int = 0
) -> Record:
    """Store a value. An existing key keeps its time to live and its session.

    ``deadline_ms`` applies only if the key is new.
    """
    put = context.view.put
    if before is None:
        return put(key, value, None, deadline_ms)
    return put(key, value, before, before.deadline_ms, ttl_ms=before.ttl_ms, session=before.session)


def increment_expiring(context: ExecutionContext, command: IncrExpiring) -> SingleResult:
    """Add to the integer under a key; a key that this creates expires."""
    return increment(context, command, context.view.time_ms + command.ttl_ms)


def append(context: ExecutionContext, command: Append) -> SingleResult:
    """Write bytes at the end of a value, or at an offset."""
    before = context.view.get(command.key)
    part = command.value
    old = b"" if before is None else before.value
    if not isinstance(old, bytes):
        return wrong_type(old.type)
    if command.offset is not None and not part:
        return AppendResult(len(old))
    start = len(old) if command.offset is None else command.offset
    end = start + len(part)
    if end > command.size_max:
        return context.too_large(
            f"the value would have {end} bytes, and a value has at most {command.size_max} here: "
            "nothing was changed",
            "the setting limits.value",
        )
    if not context.charge_rewrite(max(0, start - len(old))):
        return _REWRITE_TOO_LARGE
    value = old[:start].ljust(start, b"\0") + part + old[end:]
    replace_value(context, command.key, value, before)
    report_progress()
    return AppendResult(len(value))


def increment_float(context: ExecutionContext, command: IncrFloat) -> SingleResult:
    """Add to the decimal number under a key."""
    before = context.view.get(command.key)
    old = b"0" if before is None else before.value
    if not isinstance(old, bytes):
        return wrong_type(old.type)
    number = long_double.parse(old)
    by = long_double.parse(command.by)
    if number is None or by is None:
        what = "the value" if number is None else "`by`"
        return Failure("wrong_type", f"{what} is not a decimal number, such as 10.5 or -3e2")
    value = long_double.add(number, by)
    if value is None:
        return Failure("out_of_range", "the sum is not a finite number")
    return IncrFloatResult(value, replace_value(context, command.key, value, before).mod_rev)


def copy(context: ExecutionContext, command: Copy) -> SingleResult:
    """Store the value and the deadline of a key under another key."""
    view = context.view
    key = command.key
    target = command.target
    source, before = view.get(key), view.get(target)
    if source is None or (before is not None and not command.replace):
        return CopyResult(copied=False, found=source is not None)
    if key != target:
        is_shared = command.move or not isinstance(source.value, bytes)
        if not is_shared and not context.charge_rewrite(len(source.value)):
            return _REWRITE_TOO_LARGE
        view.put(target, source.value, before, source.deadline_ms, ttl_ms=source.ttl_ms)
        if not isinstance(source.value, bytes):
            view.count_replaced(target, ALL_PAGES)
        if command.move:
            view.remove(key, source)
        report_progress()
    return CopyResult(copied=True, found=True)


def set_deadline(context: ExecutionContext, command: SetDeadline) -> SingleResult:
    """Change the deadline of a key if the conditions hold; delete the key if that has passed."""
    view = context.view
    key = command.key
    ttl_ms = command.ttl_ms
    before = view.get(key)
    if before is None or not _may_set_deadline(command, before, view.time_ms):
        return DeadlineResult(changed=False)
    if ttl_ms is None:
        view.touch(key, before, 0)
    elif ttl_ms <= 0:
        view.remove(key, before, _removal_kind(context, command))
    else:
        ttl_ms = min(ttl_ms, _TTL_MS_MAX)
        sliding_ms = ttl_ms if before.is_sliding else 0
        kept_ms = sliding_ms if command.unix_ms is None else UNIX_TIME + command.unix_ms
        view.touch(key, before, view.time_ms + ttl_ms, kept_ms)
    return DeadlineResult(changed=True)


def _removal_kind(context: ExecutionContext, command: SetDeadline) -> int:
    """Return ``EXPIRE`` or ``DELETE``: how to report a key whose new deadline has passed."""
    has_run_out = command.ttl_ms == 0 and command.unix_ms is not None
    is_known = context.keyspace.command_version >= NOTIFICATIONS_VERSION
    return EXPIRE if has_run_out and is_known else DELETE


def _may_set_deadline(command: SetDeadline, before: Record, time_ms: int) -> bool:
    if command.if_ttl not in {None, bool(before.deadline_ms)}:
        return False
    old = before.deadline_ms or _NO_DEADLINE
    new = _NO_DEADLINE if command.ttl_ms is None else time_ms + command.ttl_ms
    if before.unix_ms is not None and command.unix_ms is not None:
        old, new = before.unix_ms, command.unix_ms
    return command.only is None or (new > old if command.only == "later" else new < old)


def expire(context: ExecutionContext, command: Expire) -> SingleResult:
    """Change the time to live of a key."""
    before = context.view.get(command.key)
    if before is None:
        return ExpireResult(found=False)
    ttl_ms = command.ttl_ms
    deadline_ms = 0 if ttl_ms is None else context.view.time_ms + ttl_ms
    # A sliding key stays sliding, with its new time to live.
    sliding_ttl_ms = ttl_ms if ttl_ms is not None and before.is_sliding else 0
    context.view.touch(command.key, before, deadline_ms, sliding_ttl_ms)
    return ExpireResult(found=True)


def touch(context: ExecutionContext, command: Touch) -> SingleResult:
    """Extend the deadline of a sliding key that was read, unless the key has changed since."""
    view = context.keyspace
    record = view.get(command.key)
    if record is None or record.mod_rev != command.mod_rev or not record.is_sliding:
        return ExpireResult(found=False)
    deadline_ms = max(record.deadline_ms, view.time_ms + record.ttl_ms)
    view.extend(command.key, record, deadline_ms, record.ttl_ms)
    return ExpireResult(found=True)


def evict(context: ExecutionContext, command: AnyEvict) -> SingleResult:
    """Remove a key to free memory, if it is still evictable."""
    return evict_all(context, [command])[0]


def evict_all(context: ExecutionContext, commands: Sequence[AnyEvict]) -> list[SingleResult]:
    """Execute evictions in order, each at a revision of its own."""
    keyspace = context.keyspace
    expiring = keyspace.table.summarize_non_ephemeral(
        [command.key for command in commands], timed=True
    )
    mod_revs = {key: mod_rev for mod_rev, _, key in expiring}
    lasting = {command.key for command in commands} - mod_revs.keys()
    unbound = keyspace.table.summarize_non_ephemeral(lasting, timed=False)
    mod_revs |= {key: mod_rev for mod_rev, _, key in unbound}
    keys: list[bytes] = []
    results: list[SingleResult] = []
    for command in commands:
        key = command.key
        if isinstance(command, Evict):
            is_evictable = mod_revs.get(key) == command.mod_rev
        elif key in lasting and (command.volatile or key.endswith(PINNED_SUFFIX)):
            is_evictable = False
        else:
            is_evictable = key in mod_revs
        if is_evictable:
            del mod_revs[key]
            keys.append(key)
            results.append(_EVICTED)
        else:
            results.append(_NOT_EVICTED)
    keyspace.remove_each(keys, EVICT)
    context.stats.evicted += len(keys)
    context.stats.recent_evictions.add(len(keys), keyspace.time_ms)
    return results


def parse_integer(value: bytes) -> int | None:
    """Return the integer that ``value`` is in canonical decimal notation, or None.

    Canonical: no plus sign, no leading zero, no minus zero, no space. A number with more digits
    than 64 bits can hold is returned as one that is out of range, with the same sign.
    """
    digits = value[1:] if value[:1] == b"-" else value
    if not digits.isdigit() or (digits[:1] == b"0" and value != b"0"):
        return None
    if len(value) > _INTEGER_DIGITS_MAX:
        return 2**127 if digits is value else -(2**127)
    return int(value)


HANDLERS: Final[Mapping[type, Handler]] = {
    Set: set_value,
    SetExpiring: set_expiring,
    SetWithOptions: set_with_options,
    SetKeepingTtl: set_keeping_ttl,
    Delete: delete,
    Incr: increment,
    IncrExpiring: increment_expiring,
    IncrStrictly: increment,
    IncrFloat: increment_float,
    Append: append,
    Copy: copy,
    Expire: expire,
    SetDeadline: set_deadline,
    Touch: touch,
    Evict: evict,
    EvictByPolicy: evict,
}
