"""Executes the commands that derive a value or a deadline from the present record of a key."""

from collections.abc import Mapping
from typing import Final

from ..process.progress import report_progress
from . import long_double
from .commands import Append, Copy, IncrFloat, SetDeadline
from .context import REWRITTEN_BYTES_MAX, ExecutionContext, Handler
from .records import UNIX_TIME, Record
from .results import (
    AppendResult,
    CopyResult,
    DeadlineResult,
    Failure,
    IncrFloatResult,
    SingleResult,
)
from .writes import replace_value

_TTL_MS_MAX: Final = 2**62
"""A longer time to live is shortened to this, so that its deadline fits in a record."""
_NO_DEADLINE: Final = 2**64
"""Later than any time that a command can ask for."""
_REWRITE_TOO_LARGE: Final = Failure(
    "too_large",
    f"one request adds at most {REWRITTEN_BYTES_MAX} bytes by copies and offsets: this operation "
    "changed nothing; send it in another request",
)


def append(context: ExecutionContext, command: Append) -> SingleResult:
    """Write bytes at the end of a value, or at an offset."""
    before, part = context.view.get(command.key), command.value
    old = b"" if before is None else before.value
    if command.offset is not None and not part:
        return AppendResult(len(old))
    start = len(old) if command.offset is None else command.offset
    end = start + len(part)
    if end > command.size_max:
        return Failure(
            "too_large",
            f"the value would have {end} bytes, and a value has at most {command.size_max} here: "
            "nothing was changed",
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
    number = long_double.parse(b"0" if before is None else before.value)
    by = long_double.parse(command.by)
    if number is None or by is None:
        what = "the value" if number is None else "`by`"
        return Failure("wrong_type", f"{what} is not a decimal number, such as 10.5 or -3e2")
    value = long_double.add(number, by)
    if value is None:
        return Failure("out_of_range", "the sum is not a finite number")
    return IncrFloatResult(value, replace_value(context, command.key, value, before).mod_rev)


def copy(context: ExecutionContext, command: Copy) -> SingleResult:
    """Store the value and the deadline of a key under another one."""
    view, key, target = context.view, command.key, command.target
    source, before = view.get(key), view.get(target)
    if source is None or (before is not None and not command.replace):
        return CopyResult(copied=False, found=source is not None)
    if key != target:
        if not command.move and not context.charge_rewrite(len(source.value)):
            return _REWRITE_TOO_LARGE
        view.put(target, source.value, before, source.deadline_ms, ttl_ms=source.ttl_ms)
        if command.move:
            view.remove(key, source)
        report_progress()
    return CopyResult(copied=True, found=True)


def set_deadline(context: ExecutionContext, command: SetDeadline) -> SingleResult:
    """Change the deadline of a key if the conditions hold; delete the key if that has passed."""
    view, key, ttl_ms = context.view, command.key, command.ttl_ms
    before = view.get(key)
    if before is None or not _may_set_deadline(command, before, view.time_ms):
        return DeadlineResult(changed=False)
    if ttl_ms is None:
        view.touch(key, before, 0)
    elif ttl_ms <= 0:
        view.remove(key, before)
    else:
        ttl_ms = min(ttl_ms, _TTL_MS_MAX)
        sliding_ms = ttl_ms if before.is_sliding else 0
        kept_ms = sliding_ms if command.unix_ms is None else UNIX_TIME + command.unix_ms
        view.touch(key, before, view.time_ms + ttl_ms, kept_ms)
    return DeadlineResult(changed=True)


def _may_set_deadline(command: SetDeadline, before: Record, time_ms: int) -> bool:
    if command.if_ttl not in {None, bool(before.deadline_ms)}:
        return False
    old = before.deadline_ms or _NO_DEADLINE
    new = _NO_DEADLINE if command.ttl_ms is None else time_ms + command.ttl_ms
    if before.unix_ms is not None and command.unix_ms is not None:
        old, new = before.unix_ms, command.unix_ms
    return command.only is None or (new > old if command.only == "later" else new < old)


HANDLERS: Final[Mapping[type, Handler]] = {
    Append: append,
    IncrFloat: increment_float,
    Copy: copy,
    SetDeadline: set_deadline,
}
