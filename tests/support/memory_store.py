"""The real server code in a simulated cluster of one node, without sockets or threads."""

import threading
import time
from collections.abc import Callable
from heapq import heappush

from orchestrator.verification.simulation.cluster import SimulatedCluster
from orchestrator.verification.simulation.profile import Profile

from .fake_node import FakeNode, Fields, Request

_AT_ONCE = dict.fromkeys(["turn_us", "disk_us", "delay_us"], (1, 1))
_SHORT_ELECTION = {"heartbeat_ticks": 1, "election_ticks_min": 3, "election_ticks_max": 4}
_REQUEST_US = 50


class MemoryStore:
    """A thread-safe server. ``settings`` are passed to the simulation's ``Profile``.

    Its clock is virtual, and follows the real clock only while a ``MemoryNode`` serves this store.
    """

    def __init__(self, **settings):
        self.requests: list[Request] = []
        """The requests that have arrived through a ``MemoryNode``, in order."""
        self.refuse: Callable[[Request], Fields | None] = lambda _request: None
        """Called before each such request. If it returns a reply, the request is not executed."""
        self.trouble: Callable[[FakeNode, Request], bool] = lambda _node, _request: False
        """Called after each such request. If it returns True, the reply is dropped."""
        self.receives_keepalives = True
        self.follows_real_time = True
        """If False, only requests advance the clock, so nothing expires while a test is stalled."""
        self.serving = threading.Lock()
        """Held by a node while it serves a request, including ``refuse`` and ``trouble``."""
        self._lock = threading.RLock()
        self._events: list[Fields] = []
        profile = Profile(nodes=1, durability="memory", **_AT_ONCE, **_SHORT_ELECTION, **settings)
        self._cluster = SimulatedCluster(1, profile)
        self._cluster.checks.enabled = False
        self.server = self._cluster.up().process("n1").server
        self._name = self._cluster.elect()
        self._zero_us = time.monotonic_ns() // 1_000 - self._cluster.scheduler.now_us

    # Requests

    def submit(self, request: Request, on_reply: Callable[[Fields], None]) -> None:
        """Execute a request. If it has to wait, ``on_reply`` is called later, in any thread."""
        fields = {name: value for name, value in request.items() if name != "id"}
        with self._lock:
            call = self._cluster.request(self._name, **fields)
            call.on_answer = lambda call: on_reply(_fields_of(call.reply))
            self._cluster.scheduler.run_us(_REQUEST_US)

    def ask(self, op: str, **fields) -> Fields:
        """Return the reply to a request, which is neither recorded nor intercepted."""
        fields.pop("id", None)
        with self._lock:
            return _fields_of(self._cluster.ask(self._name, op, **fields))

    def catch_up(self) -> None:
        """Advance the virtual clock to the real time."""
        if not self.follows_real_time:
            return
        with self._lock:
            scheduler = self._cluster.scheduler
            behind_us = time.monotonic_ns() // 1_000 - self._zero_us - scheduler.now_us
            scheduler.run_us(max(0, behind_us))

    def ops(self) -> list[str]:
        """Return the operation name of each recorded request."""
        return [request["op"] for request in self.requests]

    # State

    @property
    def keyspace(self):
        return self.server.store.keyspace

    @property
    def rev(self) -> int:
        with self._lock:
            return self.keyspace.store_rev

    @property
    def oldest(self) -> int:
        """The first revision from which a watch can begin."""
        with self._lock:
            return self.server.store.feed.oldest

    @property
    def values(self) -> dict[bytes, bytes]:
        with self._lock:
            keys = self.keyspace.keys_after(None, len(self.keyspace))
            return {key: self.keyspace.get(key).value for key in keys}

    @property
    def bound(self) -> dict[bytes, int]:
        """Maps each ephemeral key to the ID of its session."""
        with self._lock:
            sessions = self.keyspace.sessions
            return {key: owner for owner in sessions.ids() for key in sessions.get(owner).keys}

    @property
    def sessions(self) -> list[int]:
        with self._lock:
            return self.keyspace.sessions.ids()

    @property
    def events(self) -> list[Fields]:
        """All changes, as a watch reports them."""
        with self._lock:
            self._read_events()
            return list(self._events)

    def _read_events(self) -> None:
        while (last_rev := self._events[-1]["rev"] if self._events else 0) < self.rev:
            self._events += self.ask("watch", prefix=b"", from_rev=last_rev + 1)["events"]

    # Changes that bypass the client under test

    def set(self, key: bytes, value: bytes, **fields) -> None:
        assert self.ask("set", key=key, value=value, **fields)["ok"]

    def delete(self, key: bytes) -> None:
        assert self.ask("delete", key=key)["deleted"]

    def compact(self) -> None:
        """Remove the whole history."""
        with self._lock:
            self._read_events()
            assert self.ask("compact", admin=True)["ok"]

    def expire(self, *session_ids: int) -> None:
        """Let these sessions expire now, unless they have ended."""
        with self._lock:
            sessions = self.keyspace.sessions
            for session_id in filter(sessions.__contains__, session_ids):
                sessions.get(session_id).ttl_ms = sessions.due_ms = 0
                heappush(sessions._ends, (0, session_id))
                reply = self.ask("session_keepalive", session=session_id)
                assert reply["error"] == "session_expired"


def refusing(store: MemoryStore, rule: Callable[[Request], Fields | None]):
    """Return a ``refuse`` hook that applies ``rule`` to each operation, even inside a batch.

    Like the real server, the hook refuses a transaction as a whole.
    """

    def refusal_of(operation: Request) -> Fields | None:
        return next(filter(None, map(rule, operation.get("then", [operation]))), None)

    def refuse(request: Request) -> Fields | None:
        if request["op"] != "batch":
            return refusal_of(request)
        refusals = list(map(refusal_of, request["ops"]))
        if not any(refusals):
            return None
        others = [op for op, refusal in zip(request["ops"], refusals, strict=True) if not refusal]
        results = iter(store.ask(**request | {"ops": others})["results"] if others else ())
        return {"results": [refusal or next(results) for refusal in refusals]}

    return refuse


def _fields_of(reply: Fields) -> Fields:
    """Return a reply without the ID and the endpoints of the simulation."""
    return {name: value for name, value in reply.items() if name not in {"id", "leader"}}
