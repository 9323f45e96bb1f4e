"""Clients that run scripts like a Redis gateway: acquire a write barrier, read, and commit.

Between scripts, the clients write and flush the same keys. A commit has conditions on single keys
and on the range of all keys. They must be true if the commit arrives while its write barrier lasts.
"""

from collections.abc import Callable
from functools import partial
from typing import Final

from ...generator import Fields
from ..world.calls import SimulatedCall
from ..world.scheduler import NORMAL_RATE
from .clients import SimulatedClient, Workload
from .history import RATE_MAX

PREFIX: Final = "redis/0/"
END: Final = "redis/00"
KEYS: Final = tuple(f"{PREFIX}{name}" for name in "abc")
HOLDS_MS: Final = (5, 100, 300)
THINK_US: Final = (0, 4_000)
TIMEOUT_MS: Final = 500
COMMITTED: Final = "commits during a hold"
"""The counter of the commits whose conditions had to hold."""


class ScriptClient(SimulatedClient):
    """A client with one write barrier at a time. It starts immediately."""

    def __init__(self, workload: Workload, number: int) -> None:
        super().__init__(workload, f"{workload.cluster.seed}/script/{number}", THINK_US)
        self._hold = number * 1_000_000
        self._term = 0
        self._held_until_us = 0
        """The earliest time at which the write barrier can expire, assuming the fastest clock."""
        self._next: Callable[[], None] | None = None
        self.think()

    def request(self) -> None:
        """Continue the current script, begin a new script, or send a write."""
        step, self._next = self._next, None
        (step or self.random.choice((self._ask_for_hold, self._write, self._write)))()

    def _write(self) -> None:
        key, other = self.random.sample(KEYS, 2)
        writes: tuple[tuple[str, Fields], ...] = (
            ("incr", {"key": key}),
            ("delete", {"key": key}),
            ("copy", {"key": key, "target": other}),
            ("batch", {"ops": [{"op": "incr", "key": name} for name in ("outside", key)]}),
            ("delete_range", {"prefix": self.random.choice((PREFIX, "redis/")), "flush": True}),
        )
        self._send(*self.random.choice(writes), lambda _: None)

    def _ask_for_hold(self) -> None:
        self._hold += 1
        hold_ms = self.random.choice(HOLDS_MS)
        certain_ms = hold_ms - self.cluster.profile.tick_ms
        self._held_until_us = self.cluster.scheduler.now_us
        self._held_until_us += certain_ms * 1_000 * NORMAL_RATE // RATE_MAX

        def granted(reply: Fields) -> None:
            self._term = reply["term"]
            self._next = self.random.choice((*[self._read] * 8, self._release, None))

        self._send(
            "redis_hold", {"hold": self._hold, "hold_ms": hold_ms, "databases": [0]}, granted
        )

    def _release(self) -> None:
        self._send("redis_hold", {"hold": self._hold, "hold_ms": 0}, lambda _: None)

    def _read(self) -> None:
        def read(reply: Fields) -> None:
            self._next = partial(self._commit, reply)

        self._send("range", {"prefix": PREFIX}, read)

    def _commit(self, page: Fields) -> None:
        items = page["items"]
        compares = [
            {"key": item["key"], "field": "mod_rev", "cmp": "=", "to": item["mod_rev"]}
            for item in items
        ]
        compares.append(
            {"key": PREFIX, "end": END, "field": "count", "cmp": "=", "to": len(items)}
            | {"max_create_rev": page["at_rev"]}
        )

        def check(reply: Fields) -> None:
            record = self.cluster.record
            is_in_time = self.cluster.scheduler.now_us < self._held_until_us
            if is_in_time and reply["term"] == self._term and not record.faults["clock_jump"]:
                record.counts[COMMITTED] += 1
                assert reply["succeeded"], f"a write has passed hold {self._hold}: {page}, {reply}"

        write = {"op": "incr", "key": self.random.choice(KEYS)}
        self._send("group", {"hold": self._hold, "compare": compares, "do": [write]}, check)

    def _send(self, op: str, fields: Fields, on_success: Callable[[Fields], None]) -> None:
        def count(call: SimulatedCall) -> None:
            self.cluster.record.counts[f"{op} of scripts {call.outcome}"] += 1

        def go_on(call: SimulatedCall) -> None:
            if call.reply["ok"]:
                on_success(call.reply)

        node = self.random.choice(self.cluster.names)
        request = {**fields, "timeout_ms": TIMEOUT_MS}
        self.send(node, op, request, count, on_in_time=go_on, timeout_ms=TIMEOUT_MS)
