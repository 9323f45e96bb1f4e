"""A Redis gateway in front of a real node in this process, with faults injected at the node.

A test sends commands through sockets, and checks their replies, the requests that reach the node
and the stored data. So it does not depend on how the gateway queues and retries requests.

The gateway has a long timeout, which a busy host does not reach. To let a deadline pass, a test
advances the clock of the gateway.
"""

import asyncio
import select
import shlex
import socket
import sys
import threading
import time
from contextlib import ExitStack, contextmanager
from types import SimpleNamespace

import pytest
from msgspec.structs import force_setattr

from raftcache.client.requests import clock
from raftcache.gateway.redis.connections import connection

from .fake_node import refusal
from .lost_requests import LossyNode
from .redis_gateway import RedisGateway, command
from .waiting import BOUND_S, wait_until

OK = b"+OK\r\n"
JOBS = 15
"""The number of the job database."""
COMMAND_SECONDS = 48
"""The time limit of a command, which follows from the timeout of ``RedisGateway``."""

_NEVER_EVICT = f"redis/{JOBS}/"
_DAY_MS = 24 * 60 * 60 * 1_000
_STEPS_MAX = 100


def send(wire, text):
    """Send semicolon-separated commands as a pipeline, and return the number of commands."""
    commands = [command(*shlex.split(part)) for part in text.split("; ")]
    wire.send(b"".join(commands))
    return len(commands)


def read(wire, count):
    """Read this many replies."""
    return [wire.read() for _ in range(count)]


def run(wire, text):
    """Send semicolon-separated commands as a pipeline, and return their replies."""
    return read(wire, send(wire, text))


def has_reply(wire):
    return bool(select.select([wire.socket], [], [], 0)[0])


def is_write(request):
    return "seq" in request


def is_hold(request):
    return bool(request.get("hold_ms"))


def mentions(name):
    """Return a predicate that matches the requests which contain the key ``name``."""
    return lambda request: f"/{name}'" in repr(request)


def operations_in(request):
    """Return the single operations of a request, without the batches and groups around them."""
    if request["op"] == "get_many":
        return [{"op": "get", "key": key} for key in request["keys"]]
    if request["op"] not in {"batch", "group"}:
        return [request]
    children = request.get("ops") or request.get("do", ())
    return [operation for child in children for operation in operations_in(child)]


def names_in(request):
    """Return the keys of the operations in a request, without the prefix of their database."""
    keys = [operation["key"] for operation in operations_in(request) if "key" in operation]
    return [key.rpartition(b"/")[2].decode(errors="replace") for key in keys]


async def _until_idle():
    """Let the event loop run until no callback is ready, and no socket has an event."""
    loop = asyncio.get_running_loop()
    await asyncio.sleep(0)
    while loop._ready:  # noqa: ASYNC110 - the loop has no event for this
        await asyncio.sleep(0)


class Cluster(ExitStack):
    """A node, a gateway with the given settings, and ``wire``, a connection to database 0.

    On a busy host, the gateway's client may send any request twice. A predicate that selects
    requests must therefore treat a request and its retry alike.
    """

    def __init__(self, **settings):
        super().__init__()
        self.node = self.enter_context(LossyNode())
        self.store = self.node.store
        self.store.follows_real_time = False
        force_setattr(self.store.server.limits, "never_evict", (_NEVER_EVICT,))
        self._patches = self.enter_context(pytest.MonkeyPatch.context())
        # Treat a client that half-closes as having given up, even if it does so immediately.
        self._patches.setattr(connection, "HALF_CLOSE_SECONDS", 0)
        self._skipped_seconds = 0
        settings |= {"never_evict": [_NEVER_EVICT], "body_timeout_ms": _DAY_MS, "stop_ms": 10}
        self.gateway = self.enter_context(RedisGateway([self.node.endpoint], **settings))
        self.callback(self.recover)
        self._connections = self.enter_context(ExitStack())
        self.reset()

    def reset(self):
        """Remove all faults, connections, keys and recorded requests, and open a session."""
        self.recover()
        self._connections.close()
        self.wire = self.connect()
        assert self.wire.ask("FLUSHALL") == OK
        self.forget_requests()

    def connect(self, database=0):
        """Open a connection. With None, it sends no ``SELECT``."""
        wire = self._connections.enter_context(self.gateway.wire())
        wire.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        assert database is None or wire.ask("SELECT", database) == OK
        return wire

    # What the node has seen

    @property
    def writes(self):
        """The write requests that have reached the node, one for each sequence number."""
        requests = filter(is_write, list(self.node.requests))
        return list(
            {(request["session"], request["seq"]): request for request in requests}.values()
        )

    @property
    def names(self):
        """The stored keys, without the prefix of their database."""
        return [key.rpartition(b"/")[2].decode() for key in self.store.values]

    def forget_requests(self):
        """Clear the recorded requests, including retries that are still on their way."""
        self._ping()
        self.node.requests.clear()

    def record_replies(self, matches):
        """Return a list that receives the node's replies to the matching requests."""
        replies = []

        def record(request, reply):
            if matches(request):
                replies.append(reply)
            return reply

        self.node.edit = record
        return replies

    # Faults

    def answer(self, matches, reply):
        """Answer the matching requests with these fields, and do not execute them."""
        self.store.refuse = lambda request: reply if matches(request) else None

    def refuse(self, matches, code, applied="no"):
        """Answer the matching requests with an error, and do not execute them."""
        self.answer(matches, refusal(code, applied))

    def refuse_until_deadline(self, matches, code, applied="no"):
        """Like :meth:`refuse`, but no retry is in flight when the test lets the deadline pass."""
        self.answer(matches, refusal(code, applied, retry_after_ms=_DAY_MS))

    def await_answered(self, matches):
        """Wait until the gateway has the node's reply to a matching request."""
        wait_until(lambda: any(map(matches, list(self.node.requests))), "the request arrives")
        self._await_replies()

    def _await_replies(self):
        """Wait until the gateway has received the replies to its earlier requests.

        The node answers in order, so a new read is answered after these requests. The second read
        also covers any retries that were sent during the first read.
        """
        with self.gateway.wire() as wire:
            for _ in range(2):
                assert wire.ask("DBSIZE").startswith(b":")

    def before(self, matches, *operations, once=False):
        """Execute operations of another client right before each matching request."""
        pending, refuse = list(operations), self.store.refuse

        def interfere(request):
            if pending and matches(request):
                self.store.ask("group", do=pending)
                if once:
                    pending.clear()
            return refuse(request)

        self.store.refuse = interfere

    def delay(self, matches):
        """Delay the matching requests before the node executes them, until :meth:`recover`."""
        self.node.loses = matches

    def await_delayed(self):
        wait_until(lambda: self.node.lost, "a request is delayed")

    def lose_majority(self):
        self.refuse(lambda _request: True, "no_leader")

    @contextmanager
    def losing_majority_after_a_write(self):
        """Apply the first write of the block, then drop its reply and start an outage."""
        is_applied = threading.Event()

        def lose_reply(_node, request):
            if is_applied.is_set() or not is_write(request):
                return False
            self.lose_majority()
            is_applied.set()
            return True

        self.store.trouble = lose_reply
        yield
        assert is_applied.wait(BOUND_S), "no write has reached the node"

    def recover(self):
        """Remove all faults, and execute the delayed requests."""
        self.store.refuse = lambda _request: None
        self.store.trouble = lambda _node, _request: False
        self.node.edit = lambda _request, reply: reply
        self.node.deliver_late()

    # The gateway's time

    def settle(self):
        """Wait until the gateway is idle, and only retries may be on their way.

        The gateway then waits only for timers, for scripts, and for requests that the node holds.
        """
        if self.node.is_current_thread:  # The node can't answer a ping during a request.
            self.gateway.run(_until_idle())
            return
        start, known = len(self.node.requests), 0
        for _ in range(_STEPS_MAX):
            for _ in range(2):  # A reply that the first ping waits for may cause a request.
                self.gateway.run(_until_idle())
                self._ping()
            before, known = known, self.node.count_distinct(start)
            if known == before:
                return

    def _ping(self):
        """The node answers in order, so it has then handled all earlier requests."""
        client = self.gateway._gateway._redis._state.backend.client
        self.gateway.run(client.ping(self.node.endpoint))

    def advance(self, seconds, meanwhile=lambda: None):
        """Advance the clock of the gateway, as if it had stalled. The node's time stands still."""
        self.begin_to_advance(seconds, meanwhile)
        self.settle()

    def begin_to_advance(self, seconds, meanwhile=lambda: None):
        """Like :meth:`advance`, but do not wait for the effects, which may end the gateway."""
        self.settle()
        self.gateway._loop.call_soon_threadsafe(self._skip, seconds, meanwhile)

    def pass_deadlines(self, count=1):
        """Advance the gateway's clock by the time limit of a command, ``count`` times."""
        for _ in range(count):
            self.advance(COMMAND_SECONDS)

    def advance_until_reply(self, wire):
        """Advance the clock until ``wire`` gets a reply, and return that reply.

        Other reads succeed between the steps, so the gateway sees no outage.
        """
        for _ in range(_STEPS_MAX):
            self._await_replies()
            if has_reply(wire):
                return wire.read()
            self.advance(COMMAND_SECONDS / 4)
        raise AssertionError("the command does not end")

    def _skip(self, seconds, meanwhile):
        meanwhile()
        if not self._skipped_seconds:
            self._replace_clocks()
        self._skipped_seconds += seconds

    def _replace_clocks(self):
        """Add the skipped time to the clocks of the calling thread, which is the gateway's."""
        thread = threading.current_thread()

        def shifted(now):
            return lambda: now() + self._skipped_seconds * (threading.current_thread() is thread)

        monotonic = shifted(time.monotonic)
        shifted_time = SimpleNamespace(**vars(time) | {"monotonic": monotonic})
        self._patches.setattr(self.gateway._loop, "time", monotonic)
        self._patches.setattr(clock, "now_s", shifted(clock.now_s))
        for name, module in list(sys.modules.items()):
            if name.startswith("raftcache.gateway.redis."):
                if hasattr(module, "monotonic"):
                    self._patches.setattr(module, "monotonic", monotonic)
                if getattr(module, "time", None) is time:
                    self._patches.setattr(module, "time", shifted_time)
