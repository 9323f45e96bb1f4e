"""Watches the keys that commands wait for, with a limited number of requests.

Each key gets its own watch. Above ``WATCHES_MAX`` watches, similar keys share one watch on their
common prefix, which also reports unrelated keys.
"""

import asyncio
import contextlib
import time
from collections.abc import Callable, Collection, Iterable
from itertools import islice, pairwise
from typing import Final, NamedTuple

from raftcache.client.raw import Operation
from raftcache.common.text.prefixes import common_prefix
from raftcache.errors import Compacted, RequestError
from raftcache.gateway.redis.backend.backend import Backend
from raftcache.gateway.redis.backend.watches import Watch

WATCHES_MAX: Final = 32
REVIEW_SECONDS: Final = 1.0
"""How often a watch checks that it is still needed."""


class _Scope(NamedTuple):
    start: bytes
    is_prefix: bool

    def covers(self, key: bytes) -> bool:
        return key.startswith(self.start) if self.is_prefix else key == self.start


class KeyWatches:
    """Calls ``on_change`` when a watched key in ``keys`` may have received elements.

    It calls ``on_removal`` when a key was deleted, or replaced by a string.
    The owner keeps ``keys`` up to date. A key is watched while it ``is_needed``.
    """

    def __init__(
        self,
        backend: Backend,
        keys: Collection[bytes],
        is_needed: Callable[[bytes], bool],
        on_change: Callable[[bytes], None],
        on_removal: Callable[[bytes], None],
    ) -> None:
        self._backend = backend
        self._keys = keys
        self._is_needed = is_needed
        self._on_change = on_change
        self._on_removal = on_removal
        self._tasks: dict[_Scope, asyncio.Task[None]] = {}

    def watch(self, key: bytes) -> None:
        """Watch a key, and report every change since the key was added to ``keys``."""
        if any(scope.covers(key) for scope in self._tasks):
            return
        scope = _Scope(key, is_prefix=False)
        if len(self._tasks) >= WATCHES_MAX:
            starts = sorted([key, *(other.start for other in self._tasks)])
            longest = max(map(common_prefix, pairwise(starts)), key=len)
            shared = _Scope(longest or b"", is_prefix=True)
            for other in [other for other in self._tasks if shared.covers(other.start)]:
                self._tasks.pop(other).cancel()
            self._start(shared)
            if shared.covers(key):
                return
        self._start(scope)

    def _start(self, scope: _Scope) -> None:
        self._tasks[scope] = self._backend.start(self._follow(scope))

    def _keys_in(self, scope: _Scope) -> Iterable[bytes]:
        if scope.is_prefix:
            return (key for key in self._keys if key.startswith(scope.start))
        return [scope.start] if scope.start in self._keys else []

    async def _follow(self, scope: _Scope) -> None:
        keys: Operation = {"prefix": scope.start} if scope.is_prefix else {"key": scope.start}
        watch = Watch(self._backend, keys)
        while True:
            review = time.monotonic() + REVIEW_SECONDS
            while time.monotonic() < review:
                with contextlib.suppress(RequestError):
                    await self._advance(watch, scope)
            needed = list(islice(filter(self._is_needed, self._keys_in(scope)), WATCHES_MAX // 2))
            # If the list is truncated, there are too many keys to watch each separately.
            may_divide = scope.is_prefix and len(needed) + len(self._tasks) <= WATCHES_MAX // 2
            if not needed or may_divide:
                break
        del self._tasks[scope]
        for key in needed:
            self.watch(key)

    async def _advance(self, watch: Watch, scope: _Scope) -> None:
        if not watch.next_rev:
            watch.next_rev = await watch.present_rev()
            changed = self._keys_in(scope)
        else:
            try:
                events, _, next_rev = await watch.poll()
            except Compacted:
                watch.next_rev = 0
                return
            watch.next_rev = max(watch.next_rev, next_rev)
            changed = [event["key"] for event in events if event.get("type")]
            for event in events:
                if not event.get("type"):
                    self._on_removal(event["key"])
        for key in dict.fromkeys(changed):
            if key in self._keys:
                self._on_change(key)
