"""The most expensive requests that the default limits allow, for a benchmark and for tests.

Each case stores the data that it needs in an empty cache, and returns its request. Keys and values
are text, so that requests can be sent in both encodings.
"""

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, Final, NamedTuple, TypeAlias

from raftcache.common.formats.job_keys import JOBS, encode_state, job_key
from raftcache.limits import (
    BATCH_OPS_MAX,
    GROUP_OPS_MAX,
    INT64_MAX,
    INT64_MIN,
    KEY_BYTES_MAX,
    MEMBERS_MAX,
    RANGE_LIMIT_MAX,
    SESSION_TTL_MS_MAX,
    TOKEN_BYTES_MAX,
    TTL_MS_MAX,
)
from raftcache.node.memory.rewrites import SUM_WEIGHT
from raftcache.settings import LimitSettings
from raftcache.store.apply.context import REWRITTEN_BYTES_MAX
from raftcache.store.apply.transactions import DELETED_MAX
from raftcache.store.collections import actions
from raftcache.store.long_double import sum_bytes_max

from .consumer_groups import GroupCase, group_cases, request_with

Fields: TypeAlias = dict[str, Any]
Send: TypeAlias = Callable[[Fields], Fields]
"""Sends a request that must succeed, and returns its reply."""

_LIMITS: Final = LimitSettings()
LARGEST: Final = "1" * _LIMITS.value_bytes
"""The largest value. It consists of digits, so only its end shows whether it is a number."""
LARGE_KEYS: Final = 16
_CONTAINED: Final = _LIMITS.request_bytes // _LIMITS.value_bytes - 1
"""This many of the largest values fit in a request."""
_GROUP_KEY_BYTES: Final = _LIMITS.request_bytes // GROUP_OPS_MAX - 64
"""The length of keys with which the largest group nearly fills a request."""
_REWRITTEN: Final = REWRITTEN_BYTES_MAX // _LIMITS.value_bytes
_SUMS: Final = REWRITTEN_BYTES_MAX // (SUM_WEIGHT * sum_bytes_max(b"1e4932"))
_NAME: Final = "n" * 64 * 1024


class Case(NamedTuple):
    """One expensive request. ``prepare`` stores the data that it needs, and returns the request."""

    op: str
    title: str
    prepare: Callable[[Send], Fields]


class Measurement(NamedTuple):
    """The result of a request or a transaction. Any election or error counts as a failure."""

    seconds: float
    turn_ms: float
    """The most processor time of one turn of a node."""
    elections: int
    errors: tuple[str, ...] = ()


class _Step(NamedTuple):
    """An operation of batches. ``{}`` in its fields stands for the number of a key."""

    op: str
    title: str
    fields: Fields
    stored: str | None = None
    """The value of its keys."""
    most: int = GROUP_OPS_MAX
    """How many times a request may contain this operation."""


_KEY: Final = {"key": "{}"}
_NEW_MEMBER: Final = actions.PutScores([b""], [1.0])
_STEPS: Final = (
    _Step("set", "the largest value", {**_KEY, "value": LARGEST}, most=_CONTAINED),
    _Step("set", "a bound key", {**_KEY, "value": "", "ttl_ms": TTL_MS_MAX, "bind": True}),
    _Step("delete", "a conflict", {**_KEY, "if_value": "1", "prev": True}, LARGEST),
    _Step("delete_range", "one key", {"start": "{}", "end": "{}!"}, "1"),
    _Step("incr", "the longest number", {**_KEY, "by": INT64_MIN}),
    _Step("incr", "the largest value", _KEY, LARGEST),
    _Step("incr_float", "a large exponent", {**_KEY, "by": "-1e4920"}, most=_SUMS),
    _Step("incr_float", "a small exponent", {**_KEY, "by": "4e-4951"}, "1e4932", _SUMS),
    _Step("incr_float", "a short sum", {**_KEY, "by": "4e-4951"}),
    _Step("incr_float", "out of range", {**_KEY, "by": "1e39999"}),
    _Step("expire", "the largest value", {**_KEY, "ttl_ms": TTL_MS_MAX}, LARGEST),
    _Step("set_deadline", "the largest value", {**_KEY, "ttl_ms": INT64_MAX}, LARGEST),
    _Step("append", "a gap", {**_KEY, "value": "1", "offset": len(LARGEST) - 1}, most=_REWRITTEN),
    _Step("copy", "the largest value", {**_KEY, "target": "copy{}"}, LARGEST, _REWRITTEN),
    _Step("mark", "a long key", {"key": "{}" + "k" * _GROUP_KEY_BYTES}),
    _Step("collection", "a member", {**_KEY, "type": "zset", "action": _NEW_MEMBER}),
    _Step("collection_read", "a slice", {**_KEY, "action": actions.Slice(actions.Ranks())}),
    _Step("stat", "the largest value", _KEY, LARGEST),
    _Step("get", "the largest value", _KEY, LARGEST),
    _Step("range", "the longest page", {"prefix": "", "limit": RANGE_LIMIT_MAX}, "1"),
)
_LISTS: Final = {
    "batch": ("ops", BATCH_OPS_MAX),
    "txn": ("then", BATCH_OPS_MAX),
    "group": ("do", GROUP_OPS_MAX),
}
"""For each kind of request, the field that lists its operations, and their maximum number."""


def _store(send: Send, value: str, count: int, **options: Any) -> int:
    """Store a value under the keys 0, 1 and so on; return the revision after that."""
    if value is LARGEST:
        ops = [{"op": "copy", "key": "0", "target": str(key)} for key in range(1, count)]
        ops.insert(0, {"op": "set", "key": "0", "value": value})
    else:
        ops = [{"op": "set", "key": str(key), "value": value, **options} for key in range(count)]
    for start in range(0, count, BATCH_OPS_MAX):
        reply = send({"op": "batch", "ops": ops[start : start + BATCH_OPS_MAX]})
    return int(reply["store_rev"])


def _session(send: Send) -> Fields:
    return {"session": send({"op": "session_open", "ttl_ms": SESSION_TTL_MS_MAX})["session"]}


def _repeated(step: _Step, container: str, count: int, keys: int, send: Send) -> Fields:
    """Return a request with a step this many times, on this many keys in turn."""
    if step.stored is not None:
        keys = min(keys, LARGE_KEYS) if step.stored is LARGEST else keys
        _store(send, step.stored, keys)
    session = _session(send) if step.fields.get("bind") else {}
    patterns = {name: text for name, text in step.fields.items() if "{}" in str(text)}
    ops = [
        {"op": step.op, **step.fields, **session}
        | {name: text.format(number % keys) for name, text in patterns.items()}
        for number in range(count)
    ]
    return {"op": container, _LISTS[container][0]: ops} if container else ops[0]


def _cases_of(step: _Step, size: int) -> Iterator[Case]:
    yield Case(step.op, f"{step.title}, alone", partial(_repeated, step, "", 1, 1))
    for container, (_, most) in _LISTS.items():
        count = min(most, step.most, size)
        if (step.op, container) != ("mark", "txn"):
            for words, keys in (("one key", 1), ("many keys", count)):
                title = f"{step.title}, {container} on {words}"
                yield Case(step.op, title, partial(_repeated, step, container, count, keys))


def _nested(count: int) -> Fields:
    """Return groups of groups, each of which is short, with at most this many parts in all."""
    if count < 1 + 21:
        return {"op": "incr", "key": "0"}
    return {"op": "group", "do": [_nested((count - 1) // 21)] * 21}


def _on_all_keys(size: int) -> Iterator[Case]:
    """Yield the cases whose cost depends on the keys that exist."""

    def stored(request: Fields, send: Send) -> Fields:
        _store(send, "1", size)
        return request

    def deleted(send: Send) -> int:
        rev = _store(send, "1", size)
        send({"op": "delete_range", "prefix": ""})
        return rev

    def past_ranges(send: Send) -> Fields:
        count = {"op": "range", "prefix": "", "count_only": True, "at_rev": deleted(send)}
        return {"op": "batch", "ops": [count] * min(size // 100 + 1, BATCH_OPS_MAX)}

    def bound(send: Send) -> Fields:
        session = _session(send)
        _store(send, "1", size, bind=True, **session)
        return {"op": "session_close", **session}

    keys = list(map(str, range(min(size, BATCH_OPS_MAX))))
    everything = {"op": "delete_range", "prefix": ""}
    page = {"op": "range", "prefix": "", "limit": RANGE_LIMIT_MAX, "reverse": True}
    watch = {"op": "watch", "prefix": "", "prev": True, "wait_ms": 0}
    yield Case("delete_range", "all keys", partial(stored, everything))
    yield Case("txn", "deleting all keys", partial(stored, {"op": "txn", "then": [everything]}))
    yield Case("range", "the longest page, reversed", partial(stored, page))
    yield Case("get_many", "the most keys", partial(stored, {"op": "get_many", "keys": keys}))
    yield Case("range", "before a large revision, batch", past_ranges)
    yield Case("watch", "a large revision", lambda send: {**watch, "from_rev": deleted(send) + 1})
    yield Case("session_close", "all its keys", bound)
    yield Case("compact", "the whole history", partial(stored, {"op": "compact"}))
    yield Case("record_backup", "many keys", partial(stored, {"op": "record_backup", "unix_ms": 1}))
    yield Case("inspect", "a page of keys", partial(stored, {"op": "inspect", "topic": "memory"}))
    for op in ("hash", "snapshot", "snapshot_read"):
        yield Case(op, "many keys", partial(stored, {"op": op}))


def _on_transactions(size: int) -> Iterator[Case]:
    """Yield the steps of a large transaction whose cost depends on the steps before them."""
    step, prefix = {"op": "redis_transaction"}, "redis/0/"

    def parts(fields: Fields, count: int) -> Iterator[list[Fields]]:
        ops = [{**fields, "key": f"{prefix}{key}"} for key in range(count)]
        return (ops[start : start + BATCH_OPS_MAX] for start in range(0, count, BATCH_OPS_MAX))

    def stage(send: Send, fields: Fields, count: int) -> None:
        send(step | {"step": "begin", "databases": [0]})
        for ops in parts(fields, count):
            send(step | {"step": "execute", "do": ops})

    def commit(send: Send) -> Fields:
        stage(send, {"op": "set", "value": "1"}, size)
        return step | {"step": "commit"}

    def ranges(send: Send) -> Fields:
        send({"op": "set", "key": f"{prefix}last", "value": "1"})
        for ops in parts({"op": "set", "value": "1"}, size - 1):
            send({"op": "batch", "ops": ops})
        stage(send, {"op": "delete"}, size - 1)
        first = {"op": "range", "prefix": prefix, "limit": 1}
        return step | {"step": "execute", "do": [first] * min(size, BATCH_OPS_MAX)}

    yield Case("redis_transaction", "the commit of many keys", commit)
    yield Case("redis_transaction", "ranges after many deletions", ranges)


def _on_jobs(size: int) -> Iterator[Case]:
    """Yield the cases on a queue whose jobs are all exhausted, and at the end of a delay."""
    prefix = "queue/" + "q" * (KEY_BYTES_MAX - 50) + "/"
    state = encode_state(1, 2).decode()
    keys = [job_key(prefix.encode(), JOBS, job_id).decode() for job_id in range(size)]

    def stored(request: Fields, send: Send) -> Fields:
        ops = [{"op": "set", "key": key, "value": state} for key in keys]
        for start in range(0, size, BATCH_OPS_MAX):
            send({"op": "batch", "ops": ops[start : start + BATCH_OPS_MAX]})
        return {**request, "prefix": prefix}

    def claim(send: Send) -> Fields:
        fields = {"token": "t" * TOKEN_BYTES_MAX, "max_attempts": 1, "seq": 1, **_session(send)}
        return stored({"op": "claim_job", **fields}, send)

    yield Case("claim_job", "exhausted jobs", claim)
    yield Case("next_job", "exhausted jobs", partial(stored, {"op": "next_job"}))
    yield Case("delete_range", "all jobs", partial(stored, {"op": "delete_range"}))


def _on_collections(size: int) -> Iterator[Case]:
    """Yield the cases on a key with a hundred times as many elements, by default a million."""
    length = 100 * size

    def members(start: int, stop: int, step: int = 1) -> list[bytes]:
        return [b"%016d" % number for number in range(start, stop, step)]

    def filled(kind: str, request: Fields, send: Send) -> Fields:
        for start in range(0, length, size):
            part = members(start, start + size)
            action = actions.Push(part) if kind == "list" else actions.PutScores(part, [0.0] * size)
            send({"op": "collection", "key": "0", "type": kind, "action": action})
        return request

    def write(kind: str, action: actions.WriteAction) -> Fields:
        return {"op": "collection", "key": "0", "type": kind, "action": action}

    search = write("list", actions.RemoveEqual(b"0"))
    scattered = actions.PutScores(members(0, length, 100), list(map(float, range(size))))
    everything = {"op": "collection_read", "key": "0", "action": actions.Slice(actions.Ranks())}
    moves = [
        write("list", actions.Pop(1)) | {"key": str(key), "target": "moved"} for key in range(size)
    ]
    copies = [{"op": "copy", "key": "moved", "target": "copy"}] * (size // 2)
    requests: dict[tuple[str, str], Fields] = {
        ("list", "copies after moves"): {"op": "group", "do": moves[: size // 2] + copies},
        ("list", "searches"): {"op": "batch", "ops": [search] * min(size, BATCH_OPS_MAX)},
        ("list", "all elements"): everything,
        ("list", "its copy"): {"op": "copy", "key": "0", "target": "1"},
        ("zset", "scattered scores"): write("zset", scattered),
        ("zset", "random members"): write("zset", actions.PopRandom(1, size)),
        ("zset", "its deletion"): {"op": "delete", "key": "0"},
    }
    for (kind, title), request in requests.items():
        yield Case(request["op"], f"a long {kind}, {title}", partial(filled, kind, request))


def _on_consumer_groups(size: int) -> Iterator[Case]:
    """Yield the cases on a stream with consumer groups."""

    def prepared(case: GroupCase, send: Send) -> Fields:
        for request in case.state(size):
            send(request)
        return request_with(case.actions)

    for case in group_cases(size):
        yield Case("collection", f"consumer groups, {case.title}", partial(prepared, case))


def _without_keys(size: int) -> Iterator[Case]:
    """Yield the other cases. Changes of the members and of the leader are refused."""
    member = {"id": "n9", "peer": _NAME, "client": _NAME}
    compare = {"key": "0", "field": "exists", "cmp": "=", "to": False}
    invalid = {"op": "set", "key": "0", "value": [[]] * 50}
    requests: dict[str, Fields] = {
        "invalid operations": {"op": "batch", "ops": [invalid] * min(size, BATCH_OPS_MAX)},
        "only invalid operations": {"op": "group", "do": [invalid] * size},
        "conditions": {"op": "group", "compare": [compare] * (size - 1), "do": [_nested(1)]},
        "nested groups": _nested(size + 1),
        "the longest time": {"op": "session_open", "ttl_ms": SESSION_TTL_MS_MAX},
        "long endpoints": {"op": "member_change", "add": [member]},
        "an unknown member": {"op": "member_replace", **member},
        "an unknown name": {"op": "member_change", "remove": ["n9"]},
        "long names": {"op": "member_change", "remove": [_NAME] * MEMBERS_MAX},
        "a long name": {"op": "leader_transfer", "to": _NAME},
        "a cursor": {"op": "redis_cursor", "name": "1", "value": b"k" * KEY_BYTES_MAX},
        "a long script": {"op": "redis_script", "name": "0" * 40, "value": b"-" * size},
        "all scripts": {"op": "redis_script_flush", "generation": 1},
        "all cursors": {"op": "redis_list"},
        "many cursors": {
            "op": "redis_restore",
            "entries": [["cursor", str(number), b"k"] for number in range(size)],
            "generation": 0,
        },
        "many waiting workers": {
            "op": "redis_workers",
            "instance": "gateway",
            "waiting": [(15, b"%d" % number, "list", 1) for number in range(1_000)],
        },
        "a long report": {"op": "redis_report", "gateway": "1", "report": b"-" * size},
        "a new gateway": {"op": "redis_subscriptions", "gateway": "1"},
        "a hold": {"op": "redis_hold", "hold": 1, "hold_ms": 1, "databases": list(range(16))},
        "too many rules": {"op": "fault_set", "rules": [{"peer": "n9", "direction": "in"}] * size},
    }
    for title, request in requests.items():
        yield Case(request["op"], title, partial(_constant, request))
    for op in ("ping", "status", "members", "fault_list"):
        yield Case(op, "no arguments", partial(_constant, {"op": op}))
    yield Case(
        "session_keepalive", "a session", lambda send: {"op": "session_keepalive", **_session(send)}
    )


def _constant(request: Fields, _send: Send) -> Fields:
    return request


def worst_cases(size: int = min(GROUP_OPS_MAX, DELETED_MAX)) -> list[Case]:
    """Return all cases, with at most ``size`` operations in a request, and as many keys."""
    steps = [case for step in _STEPS for case in _cases_of(step, size)]
    others = (
        _on_all_keys,
        _on_transactions,
        _on_jobs,
        _on_collections,
        _on_consumer_groups,
        _without_keys,
    )
    return steps + [case for cases in others for case in cases(size)]
