"""The load of ``load.near_cache``: clients that read and write keys through near caches.

Their reads are not linearizable, so they have keys, records and a checker of their own. A watch
records all changes of these keys, including expiry and writes whose outcome is unknown.
"""

import itertools
import random
import time
from collections.abc import Callable, Sequence
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import suppress
from threading import Event
from typing import Final, TypeAlias

import msgspec

from raftcache.client import Client, NearCache, RequestError, Watch

from ...checker.near_cache import Change, NearCacheCall, check_near_caches
from ..scenario import Load
from .recording import UNRECORDED_PREFIX

PREFIX: Final = "near/"
KEYS: Final = 8
LASTING_KEYS: Final = 4
"""The first keys are neither deleted nor do they expire."""
WRITER_ENTRIES: Final = (KEYS, KEYS - 2)
"""The size of each near cache that also writes. One of them has to evict."""
READERS: Final = 4
"""Near caches that only read lasting keys. No miss makes up for a watch that has fallen behind."""
PAUSE_S: Final = 0.01
WRITE_SHARE: Final = 0.1
TTLS_S: Final = (None, 0.2, 2.0)
END_S: Final = 60.0
"""How long the watch may take to reach the end of the load."""
SHOWN_MAX: Final = 3
"""How many violations are reported one by one."""
_END_KEY: Final = "end"

_Action: TypeAlias = Callable[[NearCache[str], random.Random, str], NearCacheCall]
"""Makes one call. The string is a value that was never written."""


class NearVerdict(msgspec.Struct, frozen=True):
    """The result of the check."""

    reads: int = 0
    hits: int = 0
    violations: tuple[str, ...] = ()
    doubts: tuple[str, ...] = ()


class NearLoad:
    """The near caches of a load, from :meth:`start` to :meth:`stop`; inactive if not configured."""

    def __init__(
        self,
        load: Load,
        endpoints: Sequence[str],
        *,
        seed: int,
        began_s: float,
        key_file: str = "",
        is_paused: Callable[[], bool] = bool,
    ) -> None:
        self._key_file = key_file
        self._is_paused = is_paused
        self._prefix = load.prefix + PREFIX
        self._load = load
        self._max_age_s = (load.near_cache_ms or 0) / 1_000
        self._endpoints = list(endpoints)
        self._seed = seed
        self._began_s = began_s
        self._stop = Event()
        self._pool = ThreadPoolExecutor(len(WRITER_ENTRIES) + READERS + 1, "near cache")
        self._clients: list[Future[int]] = []
        self._calls: dict[str, list[NearCacheCall]] = {}
        self._doubt = ""
        self.changes: list[Change] = []

    def start(self) -> None:
        """Start the watch and the clients."""
        if not self._max_age_s:
            return
        self._observer = Client(self._endpoints, timeout=END_S, codec="str", key=self._key_file)
        self._watching = self._pool.submit(self._watch, self._observer.watch(prefix=self._prefix))
        for number, entries in enumerate([*WRITER_ENTRIES, *[KEYS] * READERS], 1):
            call = self._call if number <= len(WRITER_ENTRIES) else self._read_lasting
            self._clients.append(self._pool.submit(self._run, f"near{number}", entries, call))

    def stop(self) -> None:
        """Stop the clients, and the watch if it has not ended. Repeated calls are harmless."""
        self._stop.set()
        if self._clients:
            self._observer.close()
        self._pool.shutdown()

    def end(self) -> None:
        """Let the clients finish, and wait until the watch has all changes that they have seen."""
        if not self._clients:
            return
        self._stop.set()
        wait(self._clients)
        try:
            self._observer.set(self._prefix + _END_KEY, "")
            self._watching.result(END_S)
        except (RequestError, TimeoutError) as error:
            self._doubt = f"the changes of the near caches' keys are not all known: {error!r}"

    def verdict(self) -> NearVerdict:
        """Check all reads, after :meth:`end`."""
        hits = sum(client.result() for client in self._clients)
        reads = sum(call.op == "get" for calls in self._calls.values() for call in calls)
        if self._doubt:
            return NearVerdict(reads, hits, doubts=(self._doubt,))
        found = check_near_caches(self.changes, self._calls, self._max_age_s)
        if len(found) > SHOWN_MAX:
            found[SHOWN_MAX:] = [f"{len(found) - SHOWN_MAX:,} more reads were wrong"]
        doubts = (
            () if hits or not self._clients else ("no near cache has answered a read from memory",)
        )
        return NearVerdict(
            reads, hits, tuple(f"near cache: {violation}" for violation in found), doubts
        )

    def _watch(self, watch: Watch[str]) -> None:
        for event in watch:
            if event.key.decode() == self._prefix + _END_KEY:
                return
            self.changes.append(Change(event.rev, event.key.decode(), event.value))

    def _run(self, name: str, entries: int, call: _Action) -> int:
        """Call one near cache until the end; return how many reads it answered from memory."""
        chance = random.Random(f"{self._seed}: {name}")
        calls = self._calls.setdefault(name, [])
        timeout = self._load.timeout_ms / 1_000
        with Client(self._endpoints, timeout=timeout, codec="str", key=self._key_file) as client:
            near, unrecorded = (
                NearCache(client, prefix, max_age=self._max_age_s, max_entries=entries)
                for prefix in (self._prefix, self._load.prefix + UNRECORDED_PREFIX + PREFIX)
            )
            values = (f"{name}-{number}" for number in itertools.count())
            while not self._stop.wait(PAUSE_S):
                with suppress(RequestError):
                    if self._is_paused():
                        call(unrecorded, chance, next(values))
                    else:
                        calls.append(call(near, chance, next(values)))
            return near.stats().hits

    def _read_lasting(
        self, near: NearCache[str], chance: random.Random, _value: str
    ) -> NearCacheCall:
        key = f"{near.prefix.decode()}{chance.randrange(LASTING_KEYS)}"
        began_s = self._now_s()
        return NearCacheCall("get", key, near.get(key), began_s, self._now_s())

    def _call(self, near: NearCache[str], chance: random.Random, value: str) -> NearCacheCall:
        number = chance.randrange(KEYS)
        key = f"{near.prefix.decode()}{number}"
        is_lasting = number < LASTING_KEYS
        began_s = self._now_s()
        if chance.random() >= WRITE_SHARE:
            return NearCacheCall("get", key, near.get(key), began_s, self._now_s())
        if not is_lasting and chance.random() < 0.25:
            near.delete(key)
            return NearCacheCall("delete", key, None, began_s, self._now_s())
        ttl = None if is_lasting else chance.choice(TTLS_S)
        rev = near.set(key, value, ttl=ttl, sliding=ttl is not None and chance.random() < 0.5)
        return NearCacheCall("set", key, value, began_s, self._now_s(), rev)

    def _now_s(self) -> float:
        return time.monotonic() - self._began_s
