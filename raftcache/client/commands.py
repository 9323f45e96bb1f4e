"""The commands of both clients; :mod:`.blocking_client` and :mod:`.async_client` send them.

Each command is written once, in :class:`Commands`, and :class:`AsyncCommands` wraps it as a
coroutine. A command must therefore return the result of ``_perform`` or ``_run`` unchanged: in the
asyncio client, that result is an awaitable.
"""

# ruff: noqa: ASYNC109 - the nodes get the timeout, too

from collections.abc import (
    AsyncIterator,
    Awaitable,
    Callable,
    Coroutine,
    Iterable,
    Iterator,
    Mapping,
    Sequence,
)
from functools import partial, wraps
from typing import TYPE_CHECKING, Any, Concatenate, Generic, Literal, ParamSpec, TypeVar, overload

import msgspec

from .pipeline import AsyncPipeline, Pipeline
from .requests import comparisons, many_keys, maps, pages, single_keys, specs, wire_format
from .requests.clearing import Clearing
from .requests.records import (
    Append,
    Compare,
    Copy,
    Delete,
    Expire,
    Fence,
    Incr,
    IncrFloat,
    Item,
    Member,
    Operation,
    Outcome,
    Page,
    Record,
    Set,
    StrItem,
    TxnResult,
    Written,
)
from .requests.routing import Kind
from .requests.specs import RequestBuilder, RequestSpec
from .requests.steps import Steps
from .requests.value_codecs import Seconds, Text, V

K = TypeVar("K", bound=Text)
P = ParamSpec("P")
T = TypeVar("T")
D = TypeVar("D")
Items = TypeVar("Items")
StrItems = TypeVar("StrItems")
Keys = TypeVar("Keys")
StrKeys = TypeVar("StrKeys")


class _Iteration(Generic[Items, StrItems, Keys, StrKeys]):
    """The methods that return iterators. In an asyncio client, the iterators are asynchronous.

    The type parameters are the iterators over items and over keys, without and with ``as_str``.
    """

    _walk: Callable[..., Any]

    @overload
    def items(
        self,
        prefix: Text = b"",
        *,
        as_str: Literal[False] = False,
        reverse: bool = False,
        snapshot: bool = True,
        timeout: Seconds | None = None,
    ) -> Items: ...
    @overload
    def items(
        self,
        prefix: Text = b"",
        *,
        as_str: Literal[True],
        reverse: bool = False,
        snapshot: bool = True,
        timeout: Seconds | None = None,
    ) -> StrItems: ...
    def items(
        self,
        prefix: Text = b"",
        *,
        as_str: bool = False,
        reverse: bool = False,
        snapshot: bool = True,
        timeout: Seconds | None = None,
    ) -> Any:
        """Yield the keys with ``prefix`` and their values, sorted by key, from one snapshot.

        The cluster keeps a limited history. If so much is written during the iteration that the
        snapshot is no longer in that history, the iteration raises :class:`Compacted`. To avoid
        this, pass ``snapshot=False``: each page then shows the current data. No key is yielded
        twice, but a key that is created or deleted during the iteration may be missed.

        With ``reverse``, the last key comes first. With ``as_str``, keys are str instead of bytes.
        An item can be unpacked: ``for key, value in cache.items()``.

        ``timeout`` applies to each page that is read. This raises the same errors as :meth:`range`.
        """
        return self._walk(
            prefix, as_str=as_str, reverse=reverse, snapshot=snapshot, timeout=timeout
        )

    @overload
    def keys(
        self,
        prefix: Text = b"",
        *,
        as_str: Literal[False] = False,
        reverse: bool = False,
        snapshot: bool = True,
        timeout: Seconds | None = None,
    ) -> Keys: ...
    @overload
    def keys(
        self,
        prefix: Text = b"",
        *,
        as_str: Literal[True],
        reverse: bool = False,
        snapshot: bool = True,
        timeout: Seconds | None = None,
    ) -> StrKeys: ...
    def keys(
        self,
        prefix: Text = b"",
        *,
        as_str: bool = False,
        reverse: bool = False,
        snapshot: bool = True,
        timeout: Seconds | None = None,
    ) -> Any:
        """Yield the keys with ``prefix``, sorted. See :meth:`items` for the arguments."""
        options = {"keys_only": True, "reverse": reverse}
        return self._walk(prefix, as_str=as_str, snapshot=snapshot, timeout=timeout, **options)


def _entries(page: Page[Any], *, as_str: bool, keys_only: bool) -> Iterable[Any]:
    """Return what an iteration yields for a page."""
    items: Iterable[Any] = map(pages.with_str_key, page.items) if as_str else page.items
    return (item.key for item in items) if keys_only else items


class WriteCommands(Generic[V]):
    """The commands that write or delete keys. Both clients and near caches offer them."""

    _requests: RequestBuilder[V]
    _seconds: Callable[..., float]
    _set_later: Callable[..., Steps[int]]

    def set(  # noqa: PLR0913 - a set has as many fields on the wire
        self,
        key: Text,
        value: V | Text,
        *,
        ttl: Seconds | None = None,
        keep_ttl: bool = False,
        sliding: bool = False,
        bind: bool = False,
        if_mod_rev: int | None = None,
        if_value: V | Text | None = None,
        fence: Fence | None = None,
        timeout: Seconds | None = None,
        wait: bool = True,
    ) -> int:
        """Write a key and return its new revision.

        Args:
            key: The key, as bytes or text.
            value: The value, in a type that the client's codec can encode.
            ttl: The key expires after this many seconds of cluster time. None: it never expires.
            keep_ttl: An existing key keeps its TTL, and stays sliding or bound. Not allowed with
                ``ttl``, ``sliding`` and ``bind``.
            sliding: Each read of the key restarts its TTL.
            bind: The key is deleted when the session of this client ends.
            if_mod_rev: Write only if this is the current revision of the key. 0: only if the key
                does not exist.
            if_value: Write only if this is the current value of the key.
            fence: Write only if this lock is still held, as in ``fence=held.fence``.
            timeout: The deadline in seconds.
            wait: False: queue the write and return 0 as soon as the queue has room. The write is
                not acknowledged and may be lost. Not allowed with ``bind``, conditions, ``fence``
                and ``timeout``.

        Raises:
            Conflict: ``if_mod_rev`` or ``if_value`` does not match. The error has the current
                revision and value.
            Fenced: The lock is no longer held.
        """
        operation = Set(key, value, if_mod_rev, if_value, ttl, sliding, bind, fence, keep_ttl)
        if wait:
            return self._write(operation, wire_format.mod_rev_of, timeout)
        if bind or any(option is not None for option in (if_mod_rev, if_value, fence, timeout)):
            raise ValueError("wait=False excludes bind, if_mod_rev, if_value, fence and timeout")
        return self._run(self._set_later(operation.fields(self._requests.codec)))

    def write(  # noqa: PLR0913 - as above
        self,
        key: Text,
        value: V | Text,
        *,
        ttl: Seconds | None = None,
        keep_ttl: bool = False,
        sliding: bool = False,
        bind: bool = False,
        if_mod_rev: int | None = None,
        if_value: V | Text | None = None,
        fence: Fence | None = None,
        timeout: Seconds | None = None,
    ) -> Written:
        """Write a key like :meth:`set`; return its new revision and whether the key was created."""
        operation = Set(key, value, if_mod_rev, if_value, ttl, sliding, bind, fence, keep_ttl)
        return self._write(operation, wire_format.written_of, timeout)

    def cas(
        self,
        key: Text,
        value: V | Text,
        *,
        if_mod_rev: int | None = None,
        if_value: V | Text | msgspec.UnsetType | None = msgspec.UNSET,
        ttl: Seconds | None = None,
        keep_ttl: bool = False,
        fence: Fence | None = None,
        timeout: Seconds | None = None,
    ) -> int | None:
        """Compare and set: write a key only if it has the expected revision or value.

        Return the new revision, or None if the key does not match. Pass the expected revision as
        ``if_mod_rev``, the expected value as ``if_value``, or both.

            old = cache.get("owner")
            cache.cas("owner", "alice", if_value=old)

        ``if_value=None`` matches if the key does not exist or its value is null, so any result of
        :meth:`get` can be passed. If ``if_mod_rev`` is given too, ``if_value=None`` is ignored.
        """
        if if_mod_rev is None and if_value is msgspec.UNSET:
            raise ValueError("cas needs if_mod_rev (0: the key must not exist) or if_value")
        expected = None if if_value is msgspec.UNSET else if_value
        operation = Set(key, value, if_mod_rev, expected, ttl, fence=fence, keep_ttl=keep_ttl)
        return self._run(comparisons.cas(self._requests, operation), timeout)

    def delete(
        self,
        key: Text,
        *,
        if_mod_rev: int | None = None,
        if_value: V | Text | None = None,
        fence: Fence | None = None,
        timeout: Seconds | None = None,
    ) -> bool:
        """Delete a key; return whether it existed. See :meth:`set` for the conditions."""
        operation = Delete(key, if_mod_rev, if_value, fence)
        return self._write(operation, wire_format.deleted_of, timeout)

    def delete_range(
        self,
        prefix: Text | None = None,
        *,
        start: Text | None = None,
        end: Text | None = None,
        fence: Fence | None = None,
        timeout: Seconds | None = None,
    ) -> int:
        """Delete a range of keys and return their number.

        The range is all keys with ``prefix``, or all keys from ``start`` (inclusive) to ``end``
        (exclusive). That includes the keys of locks and work queues; :meth:`clear` keeps these
        keys.

        Raises:
            TooLarge: The range has more than 10,000 keys. No key was deleted.
        """
        spec = self._requests.delete_range(prefix, start=start, end=end, fence=fence)
        return self._perform(spec, timeout)

    def incr(
        self,
        key: Text,
        by: int = 1,
        *,
        ttl: Seconds | None = None,
        fence: Fence | None = None,
        timeout: Seconds | None = None,
    ) -> int:
        """Add ``by`` to the integer in a key and return the sum. A missing key counts as 0.

        ``ttl`` applies only if this call creates the key. An existing key keeps its TTL.

        Raises:
            WrongType: The value is not an integer.
            OutOfRange: The sum does not fit in a signed 64-bit integer.
        """
        return self._write(Incr(key, by, ttl, fence), wire_format.result_reader("incr"), timeout)

    def incr_float(
        self, key: Text, by: float, *, fence: Fence | None = None, timeout: Seconds | None = None
    ) -> float:
        """Add ``by`` to the decimal number in a key and return the sum. A missing key counts as 0.

        The key keeps its TTL. The sum is stored as text with up to 17 decimals.

        Raises:
            WrongType: The value is not a number.
            OutOfRange: The sum is not finite.
        """
        return self._write(
            IncrFloat(key, by, fence), wire_format.result_reader("incr_float"), timeout
        )

    def append(
        self,
        key: Text,
        value: Text,
        *,
        offset: int | None = None,
        fence: Fence | None = None,
        timeout: Seconds | None = None,
    ) -> int:
        """Write bytes or text at the end of a key's value; return its new length in bytes.

        A missing key counts as empty, and an existing key keeps its TTL. The codec is not applied.
        With ``offset``, the value is overwritten from that position on. A gap is filled with zero
        bytes.

        Raises:
            TooLarge: The value would exceed the cluster's ``limits.value``.
        """
        operation = Append(key, value, offset, fence)
        return self._write(operation, wire_format.result_reader("append"), timeout)

    def copy(
        self,
        source: Text,
        target: Text,
        *,
        move: bool = False,
        replace: bool = True,
        fence: Fence | None = None,
        timeout: Seconds | None = None,
    ) -> bool:
        """Copy the value and the TTL of ``source`` to ``target``; return whether they were copied.

        With ``move``, ``source`` is deleted too. Nothing changes if ``source`` does not exist. An
        existing ``target`` is overwritten only if ``replace`` is true.
        """
        operation = Copy(source, target, move, replace, fence)
        return self._write(operation, wire_format.result_reader("copy"), timeout)

    def expire(
        self,
        key: Text,
        ttl: Seconds | None,
        *,
        fence: Fence | None = None,
        timeout: Seconds | None = None,
    ) -> bool:
        """Set the TTL of a key to ``ttl`` seconds from now; return whether the key exists.

        None removes the TTL. The value and the revision do not change.
        """
        return self._write(Expire(key, ttl, fence), wire_format.result_reader("expire"), timeout)

    def batch(
        self, operations: Iterable[Operation], *, timeout: Seconds | None = None
    ) -> list[Outcome]:
        """Send up to 1,000 operations in one request; return their outcomes in the same order.

        The operations are independent. If an operation fails, its outcome is the error object (it
        is not raised), and the other operations still run. The request must be smaller than the
        cluster's ``limits.request`` (4 MiB by default). A :meth:`pipeline` has no such limit.
        """
        return self._run(comparisons.batch(self._requests, operations), timeout)

    def txn(
        self,
        compare: Sequence[Compare] = (),
        then: Sequence[Operation] = (),
        otherwise: Sequence[Operation] = (),
        *,
        fence: Fence | None = None,
        timeout: Seconds | None = None,
    ) -> TxnResult:
        """Run a transaction: ``then`` if all conditions in ``compare`` hold, else ``otherwise``.

        The transaction is atomic: either all operations take effect or none. All changes have the
        same revision, and no watch or page shows only a part of them.

        Raises:
            RequestError: An operation failed, so none of them took effect.
        """
        steps = comparisons.txn(self._requests, compare, then, otherwise, fence)
        return self._run(steps, timeout)

    def add(
        self,
        key: Text,
        value: V | Text,
        *,
        ttl: Seconds | None = None,
        sliding: bool = False,
        bind: bool = False,
        fence: Fence | None = None,
        timeout: Seconds | None = None,
    ) -> bool:
        """Write a key unless it exists; return whether it was written. Options: see :meth:`set`."""
        operation = Set(key, value, 0, None, ttl, sliding, bind, fence)
        spec = self._requests.write(operation, wire_format.mod_rev_of)
        return self._run(single_keys.add(spec), timeout)

    def update(
        self,
        key: Text,
        function: Callable[[Any], V | Text],
        default: object = None,
        *,
        ttl: Seconds | None = None,
        fence: Fence | None = None,
        timeout: Seconds | None = None,
    ) -> V:
        """Replace the value of a key by ``function(value)`` atomically; return the new value.

        If the key does not exist, the function gets ``default``. If another client changes the key
        meanwhile, the function is called again, so it should have no side effects. With an
        ``AsyncClient``, it may be a coroutine function. Without ``ttl``, the key keeps its TTL.

        Raises:
            Conflict: The key changed during every attempt within ``timeout``. Nothing was written.
        """
        write = Set(key, default, ttl=ttl, fence=fence)
        seconds = self._seconds(timeout)
        return self._run(single_keys.update(self._requests, write, function, seconds))

    def set_many(
        self,
        values: Mapping[K, V | Text] | Iterable[tuple[K, V | Text]],
        *,
        ttl: Seconds | None = None,
        fence: Fence | None = None,
        timeout: Seconds | None = None,
    ) -> None:
        """Write any number of keys, from a dict or from pairs of key and value.

        The call is atomic for up to 1,000 keys with a total size of up to 1 MiB, provided that the
        request fits in the cluster's ``limits.request``. A larger call is split into several
        transactions, which are sent in order. ``timeout`` applies to each transaction.

        Raises:
            DefiniteError: No key was written.
            IndefiniteError: Some keys may have been written. The call can be retried.
        """
        seconds = self._seconds(timeout)
        return self._run(many_keys.store(self._requests, values, ttl, fence, seconds))

    def delete_many(
        self, keys: Iterable[Text], *, fence: Fence | None = None, timeout: Seconds | None = None
    ) -> int:
        """Delete any number of keys, and return how many of them existed.

        The call is atomic within the limits of :meth:`set_many`, and raises the same errors.
        """
        return self._run(many_keys.delete(self._requests, keys, fence, self._seconds(timeout)))

    def _write(
        self, operation: Operation, read: Callable[[maps.Result], T], timeout: Seconds | None
    ) -> T:
        if isinstance(operation, Set | Delete) and operation.if_value is not None:
            return self._run(comparisons.write(self._requests, operation, read), timeout)
        return self._perform(self._requests.write(operation, read), timeout)

    def _perform(self, spec: RequestSpec[T], timeout: Seconds | None) -> T:
        """Send one request and return the result of its method."""
        raise NotImplementedError

    def _run(self, steps: Steps[T], timeout: Seconds | None = None) -> T:
        """Perform the steps of a call and return its result."""
        raise NotImplementedError


class Commands(
    _Iteration[Iterator[Item[V]], Iterator[StrItem[V]], Iterator[bytes], Iterator[str]],
    WriteCommands[V],
):
    """The commands of a client. Durations are seconds or a ``timedelta``.

    A ``timeout`` of None stands for the client's own timeout.
    """

    _prefix: bytes
    _root: Any

    @overload
    def get(
        self, key: Text, *, local: bool = False, timeout: Seconds | None = None
    ) -> V | None: ...
    @overload
    def get(
        self, key: Text, default: D, *, local: bool = False, timeout: Seconds | None = None
    ) -> V | D: ...
    def get(
        self,
        key: Text,
        default: object = None,
        *,
        local: bool = False,
        timeout: Seconds | None = None,
    ) -> object:
        """Return the value of a key, or ``default`` if the key does not exist.

        With ``local``, any node answers from its own state without asking the leader. This is
        faster, but the value may be outdated.

        Raises:
            WrongType: The key holds a Redis collection, such as a list or a hash.
        """
        read = (
            wire_format.value_of
            if default is None
            else partial(wire_format.value_of, default=default)
        )
        return self._perform(self._requests.get(key, read, local=local), timeout)

    def get_record(
        self, key: Text, *, local: bool = False, timeout: Seconds | None = None
    ) -> Record[V] | None:
        """Return the value, revisions and TTL of a key, or None if the key does not exist.

        ``local`` has the same meaning as in :meth:`get`.
        """
        return self._perform(self._requests.get(key, wire_format.record_of, local=local), timeout)

    def pipeline(self, *, timeout: Seconds | None = None) -> Pipeline[V]:
        """Return a pipeline: it collects commands in a ``with`` block and then sends them.

        ``timeout`` applies to each batch that the pipeline sends: up to 1,000 commands or 1 MiB.
        """
        seconds = self._seconds(timeout)
        return Pipeline(self._requests.codec, partial(self.batch, timeout=seconds))

    def range(  # noqa: PLR0913 - a range has as many fields on the wire
        self,
        prefix: Text | None = None,
        *,
        start: Text | None = None,
        end: Text | None = None,
        limit: int = specs.PAGE_LIMIT,
        keys_only: bool = False,
        reverse: bool = False,
        after: Text | None = None,
        at_rev: int | None = None,
        local: bool = False,
        timeout: Seconds | None = None,
    ) -> Page[V]:
        """Return one page of a range of keys.

        The range is all keys with ``prefix``, or all keys from ``start`` (inclusive) to ``end``
        (exclusive). To get the next page of the same snapshot, pass the last key of this page as
        ``after`` and its ``at_rev`` as ``at_rev``. With ``keys_only``, the values are empty.
        Otherwise, keys that hold Redis collections are left out.
        With ``reverse``, the last key comes first, and ``after`` continues with smaller keys.
        ``local`` has the same meaning as in :meth:`get`.

        Raises:
            Compacted: The cluster no longer has the history back to ``at_rev``. Start again without
                ``at_rev``.
        """
        options = {"limit": limit, "keys_only": keys_only, "reverse": reverse, "at_rev": at_rev}
        read = "local" if local else None
        spec = self._requests.page(prefix, start, end, after=after, read=read, **options)
        return self._run(pages.read(spec), timeout)

    def count(self, prefix: Text = b"", *, timeout: Seconds | None = None) -> int:
        """Return the number of keys with ``prefix``."""
        return self._perform(specs.count(prefix), timeout)

    # Methods that combine requests or conditions

    def exists(self, key: Text, *, timeout: Seconds | None = None) -> bool:
        """Return whether a key exists, without restarting a sliding TTL."""
        return self._run(single_keys.exists(key), timeout)

    def ttl(self, key: Text, *, timeout: Seconds | None = None) -> float | None:
        """Return the seconds until a key expires, without restarting a sliding TTL.

        The result is ``math.inf`` if the key does not expire, and None if it does not exist.
        """
        return self._run(single_keys.ttl(key), timeout)

    def get_or_set(
        self,
        key: Text,
        default: V | Text | Callable[[], V | Text],
        *,
        ttl: Seconds | None = None,
        timeout: Seconds | None = None,
    ) -> V:
        """Return the value of a key. If the key is missing, write and return ``default``.

        If ``default`` is a function, it is called only for a missing key, and its result is
        written. With an ``AsyncClient``, it may be a coroutine function. Several callers may call
        their functions at the same time; all of them get the value that was written first.
        ``timeout`` applies to each request.
        """
        write = Set(key, default, ttl=ttl)
        return self._run(single_keys.get_or_set(self._requests, write, self._seconds(timeout)))

    def get_many(self, keys: Iterable[K], *, timeout: Seconds | None = None) -> dict[K, V]:
        """Return the values of any number of keys, as a dict without the keys that do not exist.

        Up to 1,000 keys whose values fit in one reply are read atomically. More keys are read with
        several requests, and ``timeout`` applies to each.
        """
        return self._run(many_keys.get(self._requests, keys, self._seconds(timeout)))

    def clear(self, *, timeout: Seconds | None = None) -> int:
        """Delete all keys of this namespace, or of the cluster, and return their number.

        Two kinds of keys stay: keys that are bound to a session, and pinned keys, which end in
        ``~pinned`` and have no TTL. So locks and work queues are not affected. Each Redis database
        that holds jobs stays too, unless the namespace lies inside it. All other keys are deleted
        at one revision, or in one batch if such a database is skipped.

        Raises:
            DefiniteError: No key was deleted.
            IndefiniteError: Some keys may have been deleted. The call can be retried.
        """
        clearing = Clearing(b"", "recipes", self._seconds(timeout), self._prefix)
        return self._run(clearing.run_as_clear())

    def flush(self, *, timeout: Seconds | None = None) -> None:
        """Wait until each earlier write with ``wait=False`` is done or has failed."""
        steps: Steps[None] = self._root._flush(timeout)  # noqa: SLF001 - the root is a client, too
        return self._run(steps)

    # Questions about the nodes

    def ping(
        self, endpoint: str | None = None, *, timeout: Seconds | None = None
    ) -> Mapping[str, Any]:
        """Return a node's ``protocol`` versions, its ``build``, and the name of its ``cluster``.

        ``endpoint`` selects the node. By default, any node answers.
        """
        return self._perform(specs.ask("ping", endpoint), timeout)

    def status(
        self, endpoint: str | None = None, *, timeout: Seconds | None = None
    ) -> Mapping[str, Any]:
        """Return the status of one node, including what it knows about the cluster.

        ``endpoint`` selects the node. By default, any node answers.
        """
        return self._perform(specs.ask("status", endpoint), timeout)

    def hash(
        self, endpoint: str | None = None, *, at: int | None = None, timeout: Seconds | None = None
    ) -> Mapping[str, Any]:
        """Return the hash of a node's state as ``digest``, and the state's log index as ``at``.

        All nodes have the same hash at the same index. The argument ``at`` selects an earlier
        index.
        """
        spec = specs.ask("hash", endpoint, None if at is None else {"at": at})
        return self._perform(spec, timeout)

    def members(self, *, timeout: Seconds | None = None) -> list[Member]:
        """Return the members of the cluster's current configuration."""
        return self._perform(RequestSpec("members", {}, Kind.READ, wire_format.members_of), timeout)

    def _walk(
        self,
        prefix: Text,
        *,
        as_str: bool,
        snapshot: bool,
        timeout: Seconds | None,
        **options: Any,
    ) -> Iterator[Any]:
        spec: RequestSpec[Page[V]] | None = self._requests.page(prefix, **options)
        while spec is not None:
            page = self._run(pages.read(spec), timeout)
            yield from _entries(page, as_str=as_str, keys_only="keys_only" in options)
            spec = self._requests.next_page(prefix, page, snapshot=snapshot, **options)


def as_coroutine(
    method: Callable[Concatenate[Commands[V], P], T],
) -> Callable[Concatenate["AsyncWriteCommands[V]", P], Coroutine[Any, Any, T]]:
    """Return a method of :class:`Commands` as a coroutine function.

    The method returns the result of ``_perform`` or ``_run``, which is awaitable here. Pass it as
    ``Commands[V].name``: without ``[V]``, pyright takes the default of ``V`` for all codecs.
    """

    @wraps(method)
    async def command(self: Any, /, *args: P.args, **kwargs: P.kwargs) -> T:
        pending: Any = method(self, *args, **kwargs)
        result: T = await pending
        return result

    return command


class AsyncWriteCommands(Generic[V]):
    """The commands of :class:`WriteCommands` as coroutines."""

    # These accept coroutine functions, or have a type variable of their own.
    if TYPE_CHECKING:

        async def update(
            self,
            key: Text,
            function: Callable[[Any], V | Text | Awaitable[V | Text]],
            default: object = None,
            *,
            ttl: Seconds | None = None,
            fence: Fence | None = None,
            timeout: Seconds | None = None,
        ) -> V:
            """Replace the value of a key by ``function(value)`` atomically; return the result."""

        async def set_many(
            self,
            values: Mapping[K, V | Text] | Iterable[tuple[K, V | Text]],
            *,
            ttl: Seconds | None = None,
            fence: Fence | None = None,
            timeout: Seconds | None = None,
        ) -> None:
            """Write any number of keys."""

    else:
        update = as_coroutine(Commands.update)
        set_many = as_coroutine(Commands.set_many)

    set = as_coroutine(Commands[V].set)
    write = as_coroutine(Commands[V].write)
    cas = as_coroutine(Commands[V].cas)
    delete = as_coroutine(Commands[V].delete)
    delete_range = as_coroutine(Commands[V].delete_range)
    incr = as_coroutine(Commands[V].incr)
    incr_float = as_coroutine(Commands[V].incr_float)
    append = as_coroutine(Commands[V].append)
    copy = as_coroutine(Commands[V].copy)
    expire = as_coroutine(Commands[V].expire)
    batch = as_coroutine(Commands[V].batch)
    txn = as_coroutine(Commands[V].txn)
    add = as_coroutine(Commands[V].add)
    delete_many = as_coroutine(Commands[V].delete_many)
    _write = Commands._write  # noqa: SLF001 - the same method


class AsyncCommands(
    _Iteration[
        AsyncIterator[Item[V]], AsyncIterator[StrItem[V]], AsyncIterator[bytes], AsyncIterator[str]
    ],
    AsyncWriteCommands[V],
):
    """The commands of :class:`Commands` as coroutines."""

    _prefix: bytes
    _root: Any
    _requests: RequestBuilder[V]
    _seconds: Callable[..., float]

    # A decorator would lose the overloads of `get`. The others accept coroutine functions, or have
    # a type variable of their own.
    if TYPE_CHECKING:

        @overload
        async def get(
            self, key: Text, *, local: bool = False, timeout: Seconds | None = None
        ) -> V | None: ...
        @overload
        async def get(
            self, key: Text, default: D, *, local: bool = False, timeout: Seconds | None = None
        ) -> V | D: ...
        async def get(
            self,
            key: Text,
            default: object = None,
            *,
            local: bool = False,
            timeout: Seconds | None = None,
        ) -> object:
            """Return the value of a key, or ``default`` if the key does not exist."""

        async def get_or_set(
            self,
            key: Text,
            default: V | Text | Callable[[], V | Text | Awaitable[V | Text]],
            *,
            ttl: Seconds | None = None,
            timeout: Seconds | None = None,
        ) -> V:
            """Return the value of a key. If the key is missing, write and return ``default``."""

        async def get_many(
            self, keys: Iterable[K], *, timeout: Seconds | None = None
        ) -> dict[K, V]:
            """Return the values of the keys that exist."""

    else:
        get = as_coroutine(Commands.get)
        get_or_set = as_coroutine(Commands.get_or_set)
        get_many = as_coroutine(Commands.get_many)

    get_record = as_coroutine(Commands[V].get_record)
    range = as_coroutine(Commands[V].range)
    exists = as_coroutine(Commands[V].exists)
    ttl = as_coroutine(Commands[V].ttl)
    clear = as_coroutine(Commands[V].clear)
    flush = as_coroutine(Commands[V].flush)
    ping = as_coroutine(Commands[V].ping)
    status = as_coroutine(Commands[V].status)
    hash = as_coroutine(Commands[V].hash)
    members = as_coroutine(Commands[V].members)

    def pipeline(self, *, timeout: Seconds | None = None) -> AsyncPipeline[V]:
        """Return a pipeline: it collects commands in an ``async with`` block and then sends them.

        ``timeout`` applies to each batch that the pipeline sends: up to 1,000 commands or 1 MiB.
        """
        seconds = self._seconds(timeout)
        return AsyncPipeline(self._requests.codec, partial(self.batch, timeout=seconds))

    async def _walk(
        self,
        prefix: Text,
        *,
        as_str: bool,
        snapshot: bool,
        timeout: Seconds | None,
        **options: Any,
    ) -> AsyncIterator[Any]:
        spec: RequestSpec[Page[V]] | None = self._requests.page(prefix, **options)
        while spec is not None:
            page = await self._run(pages.read(spec), timeout)
            for entry in _entries(page, as_str=as_str, keys_only="keys_only" in options):
                yield entry
            spec = self._requests.next_page(prefix, page, snapshot=snapshot, **options)

    async def _perform(self, spec: RequestSpec[T], timeout: Seconds | None) -> T:
        raise NotImplementedError

    async def _run(self, steps: Steps[T], timeout: Seconds | None = None) -> T:
        raise NotImplementedError
