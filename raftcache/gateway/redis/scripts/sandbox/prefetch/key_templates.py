"""Learns how scripts build the names of keys that they do not declare.

A job system passes the ID of a job as an argument, or pops it from a queue, and then uses keys such
as ``job:ID`` and ``job:ID:lock``. When a later call lacks one of these keys, a single request
fetches all of them, also for the following calls of the run. A wrong guess only costs time.
"""

import contextlib
from collections import Counter, deque
from collections.abc import Callable, Iterator
from itertools import chain, islice
from typing import Final, NamedTuple, TypeAlias

import msgspec

from raftcache.client.raw import OperationName
from raftcache.gateway.redis.commands.databases import PREFIXES, end_of
from raftcache.gateway.redis.scripts.messages import FETCH_KEYS, Script, Task

READS_MAX: Final = 32
"""How many reads of a script call get templates. ``read_ahead`` predicts the later reads."""
_NAME_BYTES_MAX: Final = 512
_TEMPLATES_MAX: Final = 96
"""The maximum number of templates that are kept per call."""
_COMPARED_CALLS: Final = 4

Position: TypeAlias = tuple[int, int]
"""The index of an argument, and the index within its packed array."""

_ARGUMENTS_MAX: Final = 16
_ARGUMENT_BYTES_MAX: Final = 1_024
"""Only the first ``_ARGUMENTS_MAX`` arguments are searched, and longer arguments than this are
skipped."""
_SHORT_ARRAYS: Final = range(0x90, 0xA0)
_STRING_HEADER_BYTES: Final = dict.fromkeys(range(0xA0, 0xC0), 1) | {0xD9: 2}
"""These two constants are looked up by the first byte of a MessagePack value."""
_split_array: Final = msgspec.msgpack.Decoder(list[msgspec.Raw]).decode


class QueueEnd(NamedTuple):
    """The end of a collection from which a script pops."""

    key: bytes
    is_last: bool


class _Template(NamedTuple):
    """A read of the key ``before + ID + after``, where ``source`` says where to find the ID."""

    op: OperationName
    before: bytes
    source: Position | QueueEnd
    after: bytes


KeyRead: TypeAlias = tuple[OperationName, bytes]
"""The name of an operation, and its key."""
Peek: TypeAlias = Callable[[QueueEnd, int], list[bytes]]
"""Returns the elements that a number of pops would return, if they have been fetched."""

_RECENT_CALLS: Final[deque[tuple[str, set[_Template]]]] = deque(maxlen=64)
"""The digests and templates of the last calls in this process that lacked a key, newest first."""


class KeyTemplates:
    """Observes the calls of scripts in one run, and predicts their reads."""

    def __init__(self, transactions: list[list[Task]], peek: Peek) -> None:
        tasks = chain.from_iterable(transactions)
        self._calls = deque(task for task in tasks if isinstance(task, Script))
        """The calls that have not begun."""
        self._peek = peek
        self._call: Script | None = None
        self._reads: list[KeyRead] = []
        self._popped: dict[QueueEnd, bytes] = {}
        self._has_lacked_key = False

    def begin_call(self) -> None:
        """Observe the next script of the run."""
        self._call = self._calls.popleft()
        self._reads.clear()
        self._popped.clear()
        self._has_lacked_key = False

    def end_call(self) -> None:
        """Learn templates from the keys that the script has read, unless all were prefetched."""
        if self._call and self._has_lacked_key and (templates := self._templates_of(self._reads)):
            _RECENT_CALLS.appendleft((self._call.digest, templates))
        self._call = None

    def note_read(self, op: OperationName, key: bytes) -> None:
        """Record that the running script reads a key that it has not declared."""
        if len(self._reads) < READS_MAX:
            self._reads.append((op, key))

    def note_pop(self, end: QueueEnd, element: bytes) -> None:
        """Record an element that the call has popped."""
        if len(self._popped) < READS_MAX and 0 < len(element) <= _NAME_BYTES_MAX:
            self._popped[end] = element

    def reads_with(self, op: OperationName, key: bytes) -> list[KeyRead]:
        """Predict the reads that will follow the read of a key that is not fetched yet."""
        if self._call is None or (op, key) not in self._reads or not key.startswith(PREFIXES):
            return []
        self._has_lacked_key = True
        templates = _recurring_with(self._call.digest, self._templates_of([(op, key)]))
        if not templates:
            return []
        calls = self._next_calls(min(FETCH_KEYS, 2 * FETCH_KEYS // len(templates)))
        sources = {template.source for template in templates}
        strings = {source: self._strings_from(source, calls) for source in sources}
        database = key[: len(end_of(key))]
        return [
            (template.op, name)
            for template in templates
            if template.before.startswith(database)
            for string in strings[template.source]
            if len(name := template.before + string + template.after) <= _NAME_BYTES_MAX
        ]

    def members_like(self, member: bytes) -> list[bytes]:
        """Predict the members that the next calls of this script will look up.

        This works only if ``member`` ends with an argument of the current call.
        """
        if self._call is None or not self._calls or len(member) > _NAME_BYTES_MAX:
            return []
        strings = _strings_by_position(self._call)
        found = [position for position, string in strings.items() if member.endswith(string)]
        if not found:
            return []
        source = max(found, key=lambda position: len(strings[position]))
        before = member.removesuffix(strings[source])
        calls = self._next_calls(FETCH_KEYS)
        return [before + string for string in self._strings_from(source, calls)]

    def _next_calls(self, count: int) -> list[dict[Position, bytes]]:
        """Return the argument strings of the current call and of upcoming calls of its script.

        Only the next ``count`` calls are examined.
        """
        assert self._call is not None, "a script is running"
        calls = [self._call, *islice(self._calls, count)]
        return [_strings_by_position(call) for call in calls if call.digest == self._call.digest]

    def _strings_from(
        self, source: Position | QueueEnd, calls: list[dict[Position, bytes]]
    ) -> list[bytes]:
        if isinstance(source, QueueEnd):
            popped = [self._popped[source]] if source in self._popped else []
            return popped + self._peek(source, len(calls))
        return [strings[source] for strings in calls if source in strings]

    def _templates_of(self, reads: list[KeyRead]) -> set[_Template]:
        return set(islice(self._possible_templates(reads), _TEMPLATES_MAX))

    def _possible_templates(self, reads: list[KeyRead]) -> Iterator[_Template]:
        assert self._call is not None, "a script is running"
        strings: list[tuple[Position | QueueEnd, bytes]] = list(self._popped.items())
        strings += _strings_by_position(self._call).items()
        for op, key in reads:
            for source, string in strings:
                if string in key and len(key) <= _NAME_BYTES_MAX:
                    before, _, after = key.rpartition(string)
                    yield _Template(op, before, source, after)


def _recurring_with(digest: str, templates: set[_Template]) -> list[_Template]:
    """Return the templates that occurred together with ``templates`` in a script's recent calls.

    A key may contain an argument by chance. A template must therefore occur in two calls, unless
    only one call is known.
    """
    similar = (
        known
        for script, known in _RECENT_CALLS
        if script == digest and not templates.isdisjoint(known)
    )
    calls = list(islice(similar, _COMPARED_CALLS))
    counts = Counter(chain.from_iterable(calls))
    return [template for template, count in counts.items() if count >= min(2, len(calls))]


def _strings_by_position(call: Script) -> dict[Position, bytes]:
    """Return the non-empty strings in the arguments, any of which may be the ID of a job.

    BullMQ packs the ID and other arguments into an array of MessagePack.
    """
    return {
        (position, index): string
        for position, argument in enumerate(call.arguments[:_ARGUMENTS_MAX])
        for index, string in _strings_in(argument)
        if string
    }


def _strings_in(argument: bytes) -> list[tuple[int, bytes]]:
    """Return the strings of a packed array with their indexes, or else the argument itself."""
    if not 0 < len(argument) <= _ARGUMENT_BYTES_MAX:
        return []
    if argument[0] in _SHORT_ARRAYS:
        with contextlib.suppress(msgspec.DecodeError, RecursionError):
            return [
                (index, item[header_bytes:])
                for index, item in enumerate(map(bytes, _split_array(argument)))
                if (header_bytes := _STRING_HEADER_BYTES.get(item[0]))
            ]
    return [(0, argument)]
