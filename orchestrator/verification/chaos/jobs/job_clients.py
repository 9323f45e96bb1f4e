"""The clients of ``load.redis_jobs``. Each method runs in a thread, and uses one gateway."""

import itertools
import random
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from threading import Event
from typing import Final

from raftcache.errors import DefiniteError, OverQuota, RequestError

from ...checker.redis_jobs import Delivery, JobHistory, Sent, Subscription
from ..load.redis_connection import RedisConnection, Words
from .queue_load import FULL_PAUSE_S, JOB_BYTES_MIN, draw_job_bytes

LISTS: Final = ("waiting", "moved")
SORTED: Final = "scheduled"
DONE: Final = "done"
"""The list of the names of the elements that scripts have taken."""
CHANNEL: Final = "news"
PAUSE_S_MAX: Final = 0.2
UNACKNOWLEDGED_S: Final = 2.0
"""How long a gateway promises to keep a pop unacknowledged, unless its client pops or closes."""
_POLL_S: Final = 0.05
_PUSH_SCRIPT: Final = """
redis.call('LPUSH', KEYS[1], ARGV[1])
return redis.call('PUBLISH', ARGV[2], ARGV[1])
"""
_TAKE_SCRIPT: Final = """
local element = redis.call('LINDEX', KEYS[1], -1)
if element then
  redis.call('RPUSH', KEYS[2], string.match(element, '^%S+'))
  redis.call('RPOP', KEYS[1])
end
return element
"""


def value_of(name: str, size: int) -> bytes:
    """Return the element or the message with this name."""
    head = f"{name} {size} ".encode()
    return head + random.Random(name).randbytes(size - len(head))


def receive(history: JobHistory, value: bytes) -> str:
    """Return the name of an element or a message, and record it if it is corrupted."""
    name, _, rest = value[:JOB_BYTES_MIN].decode(errors="replace").partition(" ")
    if not rest.startswith(f"{len(value)} ") or value != value_of(name, len(value)):
        history.damaged.append(name)
    return name


def send_recorded(connection: RedisConnection, sent: Sent, *commands: Words) -> None:
    """Send a write, and record its outcome in ``sent``."""
    try:
        connection.send(*commands)
    except DefiniteError:
        sent.outcome = "refused"
        raise
    sent.answered_s = time.monotonic()
    sent.outcome = "accepted"


class JobClient:
    """One connection, whose commands are recorded in ``history`` until ``stop`` is set."""

    def __init__(
        self,
        name: str,
        gateway: str,
        connection: RedisConnection,
        history: JobHistory,
        chance: random.Random,
    ) -> None:
        self._names: Iterator[str] = (f"{name}.{number}" for number in itertools.count(1))
        self._gateway = gateway
        self.connection = connection
        self._history = history
        self.chance = chance
        self.stop = Event()
        self.has_filled = Event()
        """Set when the cache has refused a push of this client."""
        self.last_message = ""

    def repeat(self, step: Callable[["JobClient"], None]) -> None:
        """Repeat a step with random pauses until the client is stopped."""
        try:
            while not self.stop.is_set():
                with suppress(RequestError):
                    step(self)
                self.stop.wait(self.chance.uniform(0, PAUSE_S_MAX))
        finally:
            self.connection.close()

    def fill(self) -> None:
        """Push elements of random sizes until the cache is full.

        Then fill the remaining memory with smaller and smaller elements, and pause.
        """
        size = draw_job_bytes(self.chance)
        while self._push(size) and not self.stop.is_set():
            size = draw_job_bytes(self.chance)
        while size > JOB_BYTES_MIN and not self.stop.is_set():
            self._push(size := max(JOB_BYTES_MIN, size // 2))
        self.stop.wait(FULL_PAUSE_S)

    def publish(self) -> None:
        """Publish a message, which must also work in a full cache."""
        name = next(self._names)
        command = ("PUBLISH", CHANNEL, value_of(name, draw_job_bytes(self.chance)))
        self._send(name, command, is_element=False, is_message=True)

    def pop(self) -> None:
        """Wait for an element."""
        self._take(self._blocking_pop(self.chance.choice(("0.05", "1"))), lambda: None)

    def pop_and_work(self) -> None:
        """Pop an element, and abandon it if the gateway dies while the pop is unacknowledged."""
        if delivery := self._pop(self._blocking_pop("0.05"), lambda: None):
            if self._loses_gateway_before(delivery.asked_s + UNACKNOWLEDGED_S):
                self._history.abandoned.append(delivery.name)
            else:
                self._history.deliveries.append(delivery)

    def pop_and_leave(self) -> None:
        """Disconnect during a blocking pop. A reply that was in flight counts as a delivery."""

        def leave() -> None:
            time.sleep(self.chance.choice((0, 0.002, 0.05)))
            self.connection.stop_sending()

        try:
            self._take(self._blocking_pop("0"), leave)
        finally:
            self.connection.close()

    def move(self) -> None:
        """Move an element to the second list with ``BLMOVE``, or pop an element with a script."""
        if self.chance.random() < 0.5:
            value = self.connection.send(("BLMOVE", *LISTS, "RIGHT", "LEFT", "0.05"))
        else:
            value = self.connection.send(("EVAL", _TAKE_SCRIPT, 2, self.chance.choice(LISTS), DONE))
        if value is not None:
            receive(self._history, value)

    def subscribe(self) -> None:
        """Receive messages until the gateway closes the connection."""
        self.connection.send((self.chance.choice(("SUBSCRIBE", "PSUBSCRIBE")), CHANNEL))
        subscription = Subscription(time.monotonic())
        self._history.subscriptions.append(subscription)
        while True:
            self.last_message = receive(self._history, self.connection.read()[-1])
            subscription.names.append(self.last_message)

    def _blocking_pop(self, timeout: str) -> Words:
        commands = (("BRPOP", *LISTS), ("BLPOP", *LISTS[::-1]), ("BZPOPMIN", SORTED))
        return (*self.chance.choice(commands), timeout)

    def _loses_gateway_before(self, deadline_s: float) -> bool:
        try:
            while time.monotonic() < deadline_s and not self.stop.wait(_POLL_S):
                self.connection.send(("ECHO", "alive"))  # `PING` would need a majority.
        except RequestError:
            return time.monotonic() < deadline_s
        return False

    def _take(self, command: Words, meanwhile: Callable[[], None]) -> None:
        if delivery := self._pop(command, meanwhile):
            self._history.deliveries.append(delivery)

    def _pop(self, command: Words, meanwhile: Callable[[], None]) -> Delivery | None:
        asked_s = time.monotonic()
        self.connection.write(command)
        meanwhile()
        if reply := self.connection.read():
            name = receive(self._history, reply[1])
            return Delivery(name, self._gateway, asked_s, time.monotonic())
        return None

    def _push(self, size: int) -> bool:
        """Add an element. Return False if the cache is full."""
        name = next(self._names)
        value = value_of(name, size)
        commands: tuple[Words, ...] = (
            ("LPUSH", LISTS[0], value),
            ("ZADD", SORTED, self.chance.randrange(100), value),
            ("EVAL", _PUSH_SCRIPT, 1, LISTS[0], value, CHANNEL),
        )
        [command] = self.chance.choices(commands, (4, 1, 1))
        try:
            self._send(name, command, is_element=True, is_message=command[0] == "EVAL")
        except OverQuota:
            self.has_filled.set()
            return False
        return True

    def _send(self, name: str, command: Words, *, is_element: bool, is_message: bool) -> None:
        sent = self._history.sent[name] = Sent(is_element, is_message, time.monotonic())
        send_recorded(self.connection, sent, command)
