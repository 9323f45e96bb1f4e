"""The commands for data: `get`, `set`, `keys` and others. A write is sent once, not retried."""

import itertools
import math
import os
import re
import sys
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager, suppress
from typing import Any

from raftcache.client import Copy, Incr, Item, Record
from raftcache.client.requests import maps
from raftcache.client.requests.steps import REQUESTS
from raftcache.client.watch import Cursor
from raftcache.common.text.program import PROGRAM
from raftcache.limits import TTL_MS_MAX
from raftcache.operations import REDIS_PREFIXES

from ...admin.cluster import ClusterInfo
from ...admin.data.client import LONG_TIMEOUT_SECONDS, TIMEOUT_SECONDS, OneShotClient
from ...display import counted, describe_collection, shell_word
from ...errors import EXIT_CHECK_FAILED, EXIT_OK, OrchestratorError, UsageError
from ...units import parse_duration_ms
from ..command import CommandCall, argument, command, exclusive, request_timeout, switch
from ..console import Console, as_json_value, closed_streams, one_line, printable
from ..fence import FENCE, open_client

STDIN_BYTES_MAX = 256 * 1024 * 1024
_VALUE_CHARACTERS = 200
_KEY_WIDTHS = (12, 40)
_REV_WIDTH = 5
_REVISIONS = ("mod_rev", "create_rev", "key_version")
_COLOURS = {"set": "green", "delete": "red", "expire": "yellow", "evict": "yellow"}


def _integer(least: int, allowed: str) -> Callable[[str], int]:
    def parse(text: str) -> int:
        if not re.fullmatch(r"-?[0-9]{1,19}", text, re.ASCII) or not least <= int(text) < 2**63:
            raise ValueError(f"'{text[:40]}' is not a whole number {allowed}")
        return int(text)

    return parse


def _ttl_ms(text: str) -> int:
    milliseconds = parse_duration_ms(text)
    if milliseconds < 1:
        raise ValueError("a time to live must be at least a millisecond")
    return milliseconds


def _ttl_or_never(text: str) -> int | None:
    return None if text == "never" else _ttl_ms(text)


_KEY = argument("key", metavar="KEY")
_VALUE = argument("value", metavar="VALUE", help="- reads the value from standard input")
_IF_REV = argument(
    "--if-rev",
    type=_integer(0, "from 0"),
    metavar="N",
    help="only if the key is at this revision; 0: only if it does not exist",
)
_TIMEOUT = request_timeout(TIMEOUT_SECONDS)


def _client(call: CommandCall) -> AbstractContextManager[OneShotClient]:
    return open_client(call, call.options.timeout)


def _ttl_seconds(call: CommandCall) -> float | None:
    """Return the time to live that was given, in the unit of the client."""
    ttl_ms: int | None = call.options.ttl
    if ttl_ms is not None and ttl_ms > TTL_MS_MAX:  # the client would raise ValueError
        raise UsageError(f"`ttl_ms` must be a whole number of milliseconds from 1 to {TTL_MS_MAX}")
    return None if ttl_ms is None else ttl_ms / 1_000


def _remaining_ms(record: Record[bytes] | None) -> int | None:
    return None if record is None or record.ttl is None else round(record.ttl * 1_000)


def _non_empty(key: str) -> bytes:
    if not key:
        raise UsageError("a key has at least 1 byte")
    return os.fsencode(key)


@command(
    _KEY,
    switch("--raw", help="the exact bytes, without a newline"),
    switch("--local", help="read at any node without asking the leader; may be stale"),
    _TIMEOUT,
)
def run_get(call: CommandCall) -> int:
    """Print the value of a key and a newline.

    If there is no such key, print nothing and end with exit code 1. Without `--local`, the read is
    linearizable: it sees every write that was acknowledged before it began.

    Examples:
        bin/cluster get greeting
        bin/cluster get picture --raw > picture.png
        bin/cluster get greeting --json   # with its revisions
        bin/cluster get -- -key           # a key that begins with a dash
        bin/cluster keys user: --values   # all keys with a prefix
    """
    key = _non_empty(call.options.key)
    with _client(call) as client:
        record = client.get_record(key, local=call.options.local)
        if record is None and _is_terminal() and not (call.console.as_json or call.options.local):
            _suggest_redis_key(call.console, client, key)
    if record is None:
        call.console.document(found=False, value=None)
        return EXIT_CHECK_FAILED
    value = record.value
    if call.console.as_json:
        revisions = {name: getattr(record, name) for name in _REVISIONS}
        shown = as_json_value(value)
        call.console.document(found=True, value=shown, **revisions, ttl_ms=_remaining_ms(record))
    elif _is_terminal() and not call.options.raw:
        call.console.say(printable(value))
    else:
        sys.stdout.buffer.write(value if call.options.raw else value + b"\n")
    return EXIT_OK


def _is_terminal() -> bool:
    return sys.stdout.isatty()


def _suggest_redis_key(console: Console, client: OneShotClient, key: bytes) -> None:
    """Name the key that a Redis client means by this name, if that key exists."""
    redis_key = REDIS_PREFIXES[0] + key
    with suppress(OrchestratorError):  # A failed hint must not change the exit code.
        if client.exists(redis_key):
            word = shell_word(os.fsdecode(redis_key))
            console.note(f"no such key, but Redis' database 0 has it: {PROGRAM} get {word}")


@command(
    _KEY,
    _VALUE,
    exclusive(
        _IF_REV,
        argument(
            "--if-absent",
            dest="if_rev",
            action="store_const",
            const=0,
            help="only if the key does not exist",
        ),
    ),
    exclusive(
        argument(
            "--ttl",
            type=_ttl_ms,
            metavar="30s",
            help="time to live (default: the key does not expire)",
        ),
        switch("--keep-ttl", help="keep the time to live that the key has"),
    ),
    FENCE,
    _TIMEOUT,
)
def run_set(call: CommandCall) -> None:
    """Write a key.

    Exit code 0: the write is committed. 1: the condition or the fence does not hold. 2: no answer
    came, so the write may or may not have happened; it is not retried.

    Examples:
        bin/cluster set greeting hello
        bin/cluster set picture - < picture.png
        bin/cluster set token abc --ttl 30s    # expires after 30 s
        bin/cluster set lock mine --if-absent  # only if the key does not exist
        bin/cluster lock nightly -- bin/cluster set report done --fence
        bin/cluster set -- -key -value         # words that begin with a dash
    """
    options = call.options
    value = _value(call)
    key = _non_empty(options.key)
    ttl = _ttl_seconds(call)
    with _client(call) as client:
        written = client.write(
            key, value, if_mod_rev=options.if_rev, ttl=ttl, keep_ttl=options.keep_ttl
        )
    call.console.say(f"{'created' if written.created else 'changed'} at revision {written.mod_rev}")
    call.console.document(created=written.created, mod_rev=written.mod_rev)


def _value(call: CommandCall) -> bytes:
    return _stdin() if call.options.value == "-" else os.fsencode(call.options.value)


def _stdin() -> bytes:
    if "stdin" in closed_streams:
        raise UsageError(
            "`-` reads the value from standard input, which is closed",
            nothing_was="written",
            hint=f"{PROGRAM} set KEY - < FILE\n{PROGRAM} set KEY ''   writes an empty value",
        )
    return sys.stdin.buffer.read(STDIN_BYTES_MAX)


@command(
    argument("key", metavar="KEY", nargs="?"),
    argument("--prefix", metavar="P", help="delete all keys with this prefix"),
    _IF_REV,
    FENCE,
    _TIMEOUT,
)
def run_delete(call: CommandCall) -> int:
    """Delete a key, or all keys with a prefix.

    Exit code 1 if no key was found.

    Examples:
        bin/cluster delete greeting
        bin/cluster delete --prefix user:
        bin/cluster delete --prefix=-old   # a prefix that begins with a dash
    """
    options = call.options
    if (options.key is None) == (options.prefix is None):
        raise UsageError("give either a KEY or a --prefix")
    if options.prefix is not None:
        return _delete_prefix(call)
    key = _non_empty(options.key)
    with _client(call) as client:
        deleted = int(client.delete(key, if_mod_rev=options.if_rev))
    if deleted:
        call.console.say("deleted")
    else:
        call.console.note("there was no such key")
    call.console.document(deleted=deleted)
    return EXIT_OK if deleted else EXIT_CHECK_FAILED


def _delete_prefix(call: CommandCall) -> int:
    options = call.options
    if options.if_rev is not None:
        raise UsageError("--if-rev is for a single key")
    if not options.prefix:
        raise UsageError("--prefix has at least 1 byte", hint=f"{PROGRAM} keys   lists the keys")

    def on_interrupted(count: int) -> None:
        call.console.note(f"{count:,} keys were deleted before the following error")

    with _client(call) as client:
        deleted = client.delete_prefix(os.fsencode(options.prefix), on_interrupted)
    call.console.say(f"deleted {counted(deleted, 'key')}")
    call.console.document(deleted=deleted)
    return EXIT_OK if deleted else EXIT_CHECK_FAILED


@command(_KEY, _TIMEOUT)
def run_ttl(call: CommandCall) -> int:
    """Print how many seconds a key has left, or `never` if it does not expire.

    Exit code 1 if there is no such key.

    Examples:
        bin/cluster ttl token
    """
    with _client(call) as client:
        seconds = client.ttl(_non_empty(call.options.key))
    ttl_ms = None if seconds is None or math.isinf(seconds) else round(seconds * 1_000)
    call.console.document(found=seconds is not None, ttl_ms=ttl_ms)
    if seconds is None:
        call.console.note("there is no such key")
        return EXIT_CHECK_FAILED
    call.console.say("never" if ttl_ms is None else f"{ttl_ms / 1_000:g}")
    return EXIT_OK


@command(
    _KEY,
    argument(
        "ttl",
        type=_ttl_or_never,
        metavar="30s",
        help="time to live from now; never: the key does not expire",
    ),
    FENCE,
    _TIMEOUT,
)
def run_expire(call: CommandCall) -> int:
    """Set when a key expires, without changing its value.

    Exit code 1 if there is no such key.

    Examples:
        bin/cluster expire token 30s
        bin/cluster expire token never
    """
    ttl_ms = call.options.ttl
    with _client(call) as client:
        found = client.expire(_non_empty(call.options.key), _ttl_seconds(call))
    call.console.document(found=found, ttl_ms=ttl_ms if found else None)
    if not found:
        call.console.note("there is no such key")
        return EXIT_CHECK_FAILED
    call.console.say("does not expire" if ttl_ms is None else f"expires in {ttl_ms / 1_000:g} s")
    return EXIT_OK


@command(
    _KEY,
    argument(
        "by",
        metavar="BY",
        type=_integer(-(2**63), "of 64 bits"),
        nargs="?",
        default=1,
        help="amount to add (default: 1)",
    ),
    argument("--ttl", type=_ttl_ms, metavar="30s", help="time to live, if this creates the key"),
    FENCE,
    _TIMEOUT,
)
def run_incr(call: CommandCall) -> None:
    """Add to the integer in a key, and print the result.

    A missing key counts as 0.

    Examples:
        bin/cluster incr hits
        bin/cluster incr stock -3
        bin/cluster incr visits --ttl 1h   # counts for an hour from the first visit
    """
    operation = Incr(_non_empty(call.options.key), call.options.by, _ttl_seconds(call))
    with _client(call) as client:
        reply = client.send(REQUESTS.write(operation, dict))  # `incr` does not return the revision
    call.console.say(str(reply["value"]))
    call.console.document(value=reply["value"], mod_rev=reply["mod_rev"])


@command(_KEY, _VALUE, FENCE, _TIMEOUT)
def run_append(call: CommandCall) -> None:
    """Write bytes at the end of a value, and print its new length.

    A missing key counts as empty. An existing key keeps its time to live.

    Examples:
        bin/cluster append greeting ', world'
        bin/cluster append journal - < today.txt
    """
    key, value = _non_empty(call.options.key), _value(call)
    with _client(call) as client:
        size = client.append(key, value)
    call.console.say(str(size))
    call.console.document(size=size)


@command(
    _KEY,
    argument("target", metavar="TARGET"),
    switch("--move", help="delete KEY in the same step"),
    switch("--if-absent", help="only if TARGET does not exist"),
    FENCE,
    _TIMEOUT,
)
def run_copy(call: CommandCall) -> int:
    """Give another key the value and the time to live of a key.

    Exit code 1 if there is no such key, or the condition does not hold.

    Examples:
        bin/cluster copy config config.old
        bin/cluster copy config.new config --move   # renames it
    """
    options = call.options
    keys = _non_empty(options.key), _non_empty(options.target)
    operation = Copy(*keys, options.move, replace=not options.if_absent)
    with _client(call) as client:
        reply = client.send(REQUESTS.write(operation, dict))  # `copy` does not return the reason
    call.console.document(copied=reply["copied"], found=reply["found"])
    if not reply["copied"]:
        call.console.note("the target exists" if reply["found"] else "there is no such key")
        return EXIT_CHECK_FAILED
    call.console.say("moved" if options.move else "copied")
    return EXIT_OK


@command(
    argument("prefix", metavar="PREFIX", nargs="?", default="", help="default: all keys"),
    argument("--limit", type=_integer(1, "from 1"), metavar="N", help="at most N keys"),
    exclusive(
        switch("--values", help="print the values, too; of a collection, its type and length"),
        switch("--count", help="print only the number of keys"),
    ),
    _TIMEOUT,
)
def run_keys(call: CommandCall) -> None:
    """List the keys with a prefix in order, as of one revision.

    If more than 10,000 changes are made meanwhile, the other keys are as of a later revision, and a
    message says so.

    Examples:
        bin/cluster keys
        bin/cluster keys user: --limit 10
        bin/cluster keys user: --values   # keys with their values
        bin/cluster keys --count          # only the number of keys
        bin/cluster keys -- -old          # a prefix that begins with a dash
    """
    options = call.options
    console = call.console
    prefix = os.fsencode(options.prefix)
    found: list[Any] = []
    with _client(call) as client:
        if options.count:
            count = client.count(prefix)
            count = count if options.limit is None else min(count, options.limit)
            console.say(str(count))
            console.document(count=count)
            return
        keys_only = not options.values
        pages = client.pages(prefix, limit=options.limit, keys_only=keys_only, notify=console.note)
        for item in itertools.chain.from_iterable(pages):
            if console.as_json:
                found.append(_item_for_json(item) if options.values else as_json_value(item.key))
            elif options.values and item.length is not None:
                console.say(f"{one_line(item.key)}  {describe_collection(item.type, item.length)}")
            elif options.values:
                console.say(f"{one_line(item.key)}  {one_line(item.value)}")
            else:
                console.say(one_line(item.key))
    console.document(keys=found, count=len(found))


def _item_for_json(item: Item[bytes]) -> dict[str, Any]:
    fields = {name: getattr(item, name) for name in ("key", "value", *_REVISIONS)}
    if item.length is not None:
        fields |= {"value": None, "type": item.type, "length": item.length}
    return _for_json(fields)


def _for_json(item: Mapping[str, Any]) -> dict[str, Any]:
    return {
        name: as_json_value(value) if isinstance(value, bytes) else value
        for name, value in item.items()
    }


@command(
    argument("key", metavar="KEY", nargs="?", help="default: all keys"),
    argument("--prefix", metavar="P", help="all keys with this prefix"),
    argument(
        "--from-rev",
        type=_integer(0, "from 0"),
        metavar="N",
        help="first revision, which may be in the past (default: the next revision)",
    ),
    switch("--prev", help="print the previous values, too"),
    argument("-n", "--count", type=_integer(1, "from 1"), metavar="N", help="end after N changes"),
    request_timeout(LONG_TIMEOUT_SECONDS),
)
def run_watch(call: CommandCall) -> None:
    """Print every change of a key, of all keys with a prefix, or of all keys.

    A line has the revision, what happened (set, delete, expire or evict), the key and the value. If
    the connected node fails, the watch continues at another node, and no change is missed or
    repeated. If no node answers, the command says why on standard error, and continues as soon as a
    node answers. If the requested changes are no longer in the history, the command ends with exit
    code 1.

    Examples:
        bin/cluster watch greeting
        bin/cluster watch --prefix user: --prev   # with the previous values
        bin/cluster watch --from-rev 1            # past changes as well
        bin/cluster watch jobs -n 1 && echo new   # wait for one change
    """
    from ...admin.data.watch import WatchStream

    options = call.options
    console = call.console
    if options.key is not None and options.prefix is not None:
        raise UsageError("give either a KEY or a --prefix")
    key = None if options.key is None else _non_empty(options.key)
    prefix = os.fsencode(options.prefix or "")
    cursor = Cursor(
        REQUESTS.codec, key, None if key else prefix, from_rev=options.from_rev, prev=options.prev
    )
    printer = ChangePrinter(console, prev=options.prev)

    def load() -> ClusterInfo:
        return call.cluster.load_running()  # the folder may have been renamed

    with _client(call) as client:
        explain = call.cluster.explain_silence
        watching = WatchStream(client, load, cursor, note=console.note, explain=explain)
        began = watching.begin()
        about = one_line(key or prefix + b"*")
        console.note(f"watching {about} from revision {began}; Ctrl-C ends")
        for event in itertools.islice(watching.events(), options.count):
            printer.print_change(event)


class ChangePrinter:
    """Prints changes in columns that become wider when necessary."""

    def __init__(self, console: Console, *, prev: bool) -> None:
        self._console = console
        self._prev = prev
        self._key_width = _KEY_WIDTHS[0]
        self._rev_width = _REV_WIDTH

    def print_change(self, event: maps.Event) -> None:
        """Print a change at once, because a program may read the pipe."""
        if self._console.as_json:
            self._console.record(**_for_json(event))
            return
        key, rev = one_line(event["key"]), str(event["rev"])
        self._key_width = max(self._key_width, min(len(key), _KEY_WIDTHS[1]))
        self._rev_width = max(self._rev_width, len(rev))
        kind = self._console.paint(f"{event['kind']:<6}", _COLOURS.get(event["kind"], "bold"))
        cells = [f"{rev:>{self._rev_width}}", kind, f"{key:<{self._key_width}}"]
        if event["value"] is not None:
            cells.append(one_line(event["value"], characters_max=_VALUE_CHARACTERS))
        elif event.get("type"):
            cells.append(describe_collection(event["type"], event["length"]))
        if self._prev:
            cells.append(self._console.paint(_before(event), "dim"))
        print("  ".join(cells).rstrip(), flush=True)


def _before(event: maps.Event) -> str:
    if event.get("prev_omitted"):
        return "(before: left out, a collection or too large)"
    before = event.get("prev")
    if before is None:
        return "(new)"
    return f"(before: {one_line(before, characters_max=_VALUE_CHARACTERS)})"
