"""The queue behind locks, semaphores and elections. No I/O.

Each client that wants a lease creates a key under the name, bound to its session. The
``create_rev`` of the keys defines the order, and the first ``places`` keys hold a lease. So:

- The queue is fair: clients get leases in order.
- A release wakes one client, because each watches only the key before its own. With several
  permits, the first waiter watches all keys instead, and writes its key again when it gets a
  permit. That tells the next waiter that it is now the first.
- If a holder fails, its session ends, and its key is deleted.
- The key and its ``create_rev`` are the *fence*. Later keys cannot move ahead of it, so its owner
  has the lease as long as the key exists.
"""

import itertools
import math
import os
from contextlib import suppress
from operator import attrgetter
from socket import gethostname
from typing import Final

import msgspec

from raftcache.client.requests.clock import left, now_ms, now_s
from raftcache.client.requests.durations import parse_delay
from raftcache.client.requests.records import Delete, Fence, Item, LockFence, Set
from raftcache.client.requests.response_times import RoundTrip
from raftcache.client.requests.sessions import BoundKey, Listener, Session, State
from raftcache.client.requests.specs import PROBE, RequestSpec, Results, count
from raftcache.client.requests.steps import (
    REQUESTS,
    Changed,
    NeedSession,
    Pause,
    Steps,
    Within,
    first_change,
)
from raftcache.client.requests.value_codecs import Seconds, Text, as_bytes
from raftcache.client.requests.wire_format import mod_rev_of, record_of
from raftcache.client.resources import NotCopyable
from raftcache.errors import NO_ANSWER, Fenced, RaftCacheError, RequestError

WAITERS_MAX: Final = 10_000
"""How many clients can wait for one name: one page of keys."""

_REPLY_S: Final = 1.0
"""The minimum time for the first replies. Smaller: a busy cluster looks as if it were down."""
LOOK_S: Final = 15.0
"""How often a client that waits checks that it is still in the queue."""
STALLED_S: Final = 3.0
"""How long a semaphore's waiter relies on the waiter before it, for each ``places`` clients ahead.
Then it reads the queue again, because that waiter may have stopped while a permit is free."""
LAST_REPLY_S: Final = 0.5
"""The minimum time for a last read, and to leave the queue, after the timeout has passed."""

_count = itertools.count(1)


class LeaseLost(RaftCacheError):  # noqa: N818 - as the errors of the wire: the fact
    """A lock, permit, leadership or job was released, or lost with its session or its key."""


class Held(NotCopyable):
    """A lease: the right to hold a lock, a semaphore permit or the leadership of an election.

    The client renews the lease in the background, as part of its session. Checking a lease sends no
    request.
    """

    def __init__(self, name: str, fence: Fence, session: Session) -> None:
        self.name = name
        """The name of the lock, semaphore or election."""
        self.fence = fence
        """The fencing token. Writes that pass it as ``fence=`` fail once the lease is lost."""
        self.session = session
        self.bound: BoundKey | None = None
        """Tells whether somebody has deleted its key."""
        self.owner: object = None
        """The thread or task that acquired the lease."""
        self.recipe: object = None
        """The lock, semaphore or election of its ``with`` block."""
        self.listener: Listener | None = None
        """The listener that calls ``on_risk``."""
        self.given_back = False
        """Whether the holder has begun to release the lease. It no longer holds it then."""
        self.is_gone = False
        """Whether the cluster has confirmed the release."""
        self.is_noticed = False
        """Whether the holder's last check has shown that the lease is at risk or lost."""

    def __repr__(self) -> str:
        """Return the name and the state of the lease."""
        state = self.state()
        if self.given_back:
            how = "released"
        elif state is State.LOST:
            how = "lost"
        else:
            risk = "at risk, " if state is State.SUSPENDED else ""
            how = f"{risk}held for {self._remaining():.1f} s or more"
        return f"<{type(self).__name__} {self.name!r}: {how}>"

    def _advice(self) -> str:
        return "it is held by the client that acquired it; others may write with its `fence`"

    def track(self) -> None:
        """Notice from now on if the key is deleted. Recipes call this when it is acquired."""
        self.bound = self.session.track(as_bytes(self.fence.key), self.fence.create_rev)

    @property
    def _is_deleted(self) -> bool:
        return self.bound is not None and self.bound.is_deleted

    @property
    def remaining(self) -> float:
        """The seconds until the lease can expire, if no further renewal succeeds.

        It is 0 once the lease is lost or released.
        """
        self._notice()
        return self._remaining()

    def _remaining(self) -> float:
        if self.session.ended or self.given_back or self._is_deleted:
            return 0.0
        return max(0.0, self.session.ends_at_ms() / 1_000 - now_s())

    @property
    def at_risk(self) -> bool:
        """Whether the lease could expire soon, or is already lost or released.

        A lease could expire soon if no renewal has succeeded for two thirds of the session's TTL.
        """
        return self._notice() is not State.CONNECTED

    @property
    def lost(self) -> bool:
        """Whether the holder can no longer rely on the lease.

        This is True after a release, and as soon as the session may have expired. If another client
        deletes the lease's key, this becomes True at the next renewal of the session.
        """
        return self._notice() is State.LOST

    def check(self) -> None:
        """Raise an error if the lease is no longer held.

        Raises:
            LeaseLost: The lease was lost or released.
        """
        if self.lost:
            raise self.loss()

    def loss(self) -> LeaseLost:
        """Return the error that says why the lease is no longer held."""
        how = "its key was deleted" if self._is_deleted else "the session ended"
        how = "it was released" if self.given_back else how
        return LeaseLost(f"{self.name}: {how}, and another client may hold it by now")

    def state(self) -> State:
        """Return the state of the lease, without recording that the holder has checked it."""
        if self.given_back or self._is_deleted:
            return State.LOST
        return self.session.state(now_ms())

    @property
    def is_over(self) -> bool:
        """Whether there is nothing left to release.

        The key of a lease without an owner may have been written in a later session.
        """
        is_lost = self.session.state(now_ms()) is State.LOST
        return self.is_gone or (is_lost and self.owner is not None)

    def _notice(self) -> State:
        state = self.state()
        self.is_noticed = state is not State.CONNECTED
        return state


class Contenders(msgspec.Struct, frozen=True):
    """The holders and waiters of a lock, semaphore or election, in the order of their requests."""

    holders: list[bytes]
    """The ``identifier`` of each holder. In an election, it is the ``candidate``."""
    waiters: list[bytes]
    """The ``identifier`` of each waiter. In an election, it is the ``candidate``."""


class Limits:
    """The time limits for getting a lease.

    ``timeout`` limits the wait for the lease (None: forever). ``patience`` limits each reply of the
    cluster, unless ``timeout`` is shorter. The cluster always has a minimum time to reply, which
    grows with the ``round_trip``, so a ``timeout`` of 0 tries once.
    """

    def __init__(
        self, timeout: float | None, patience: float, round_trip: RoundTrip | None = None
    ) -> None:
        self.deadline = now_s() + (math.inf if timeout is None else timeout)
        self._patience = patience
        self._round_trip = round_trip or RoundTrip()
        self._reply_by = now_s() + _REPLY_S
        self._measure_by = now_s() + self._round_trip.probe_s

    @property
    def seconds(self) -> float:
        """The time limit of the next reply."""
        return min(self._patience, max(left(self.deadline), self.short(left(self._reply_by))))

    def short(self, seconds: float) -> float:
        """Return the time limit of a reply that may take ``seconds`` on a fast link."""
        return self._round_trip.extend_s(seconds)

    def measure(self) -> Steps[bool]:
        """Measure the round trip; return whether replies now get much more time than before."""
        before = self.short(_REPLY_S)
        with suppress(RequestError):
            yield Within(PROBE, left(self._measure_by))
        return self.short(_REPLY_S) > before + _REPLY_S

    def begin_again(self) -> None:
        """Restart the minimum time for replies after waiting for a lease."""
        self._reply_by = now_s() + LAST_REPLY_S


def creation(key: bytes, value: bytes) -> RequestSpec[int]:
    """Return the request that creates a key in the session.

    It joins no batch, which could be sent after an interrupted caller has deleted the key.
    """
    write = REQUESTS.write(Set(key, value, if_mod_rev=0, bind=True), mod_rev_of)
    return msgspec.structs.replace(write, joins=False)


def _folder(name: str) -> str:
    """Return the part of the keys that stands for a name, so that no queue contains another one.

    Only names with a slash change. Their part begins with a slash, and has no further slash.
    """
    if "/" not in name:
        return name
    return "/" + name.replace("%", "%25").replace("/", "%2F")


class Queue:
    """The queue of the clients that want one of ``places`` under a name."""

    def __init__(
        self,
        kind: str,
        name: str,
        *,
        namespace: bytes = b"",
        places: int = 1,
        label: Text | None = b"",
        delay: Seconds = 0.0,
    ) -> None:
        if not isinstance(name, str):
            raise TypeError(f"the name is {name!r}: it must be a str")
        if not name:
            raise ValueError("the name is empty: it must have at least one character")
        if not isinstance(places, int | float) or places < 1:
            raise ValueError(f"the number of places is {places!r}: it must be at least 1")
        self.name = name
        self.prefix = namespace + f"{kind}/{_folder(name)}/".encode()
        self._mark = namespace + f"{kind}-held/{name}".encode()
        self.places = places
        self._label = None if label is None else as_bytes(label)
        """What other clients see of this client. None: its host and process."""
        self._delay = parse_delay(delay)

    def enter(self, begun: list[Held], limits: Limits) -> Steps[Held | None]:
        """Wait for a lease and return it, or None after the timeout.

        A client whose session ends, or whose key is deleted, joins the queue again at its end.

        ``begun`` receives every lease whose key may exist in the cluster. Unless this returns a
        lease, the caller must delete them.
        """
        while True:
            session: Session = yield NeedSession(limits.seconds)
            try:
                held = yield from self._enter(begun, session, limits)
            except LeaseLost:
                limits.begin_again()
                continue
            if held is None or held.state() is not State.LOST:
                return held
            # The session ended before the key was created, which may belong to the next session
            # then. This client would wait for its own key.
            limits.begin_again()
            yield from self.leave(held, seconds=limits.seconds)

    def try_once(self, begun: list[Held], limits: Limits) -> Steps[Held | None]:
        """Like :meth:`enter` with a timeout of 0, which says nothing about the time for replies."""
        try:
            return (yield from self.enter(begun, limits))
        except NO_ANSWER:
            if not (yield from limits.measure()):
                raise
        limits.begin_again()
        for held in begun:  # or its key could be ahead of the next one
            yield from self.leave(held, seconds=limits.seconds)
        return (yield from self.enter(begun, limits))

    def _enter(self, begun: list[Held], session: Session, limits: Limits) -> Steps[Held | None]:
        key = self.prefix + b"%x-%x" % (session.id, next(_count))
        held = Held(self.name, LockFence(key, 0), session)
        begun.append(held)
        mod_rev = yield Within(creation(key, self._own_label()), limits.seconds)
        held.fence = LockFence(key, mod_rev)
        if held.state() is State.LOST:
            return held
        if not (yield from self._wait(held, limits)):
            return None
        yield from self._wait_for_delay(held, limits)
        held.track()
        return held

    def leaving(self, held: Held) -> RequestSpec[Results]:
        """Return the request that releases a lease. It is safe to retry."""
        operations = [Delete(held.fence.key)]
        if self._delay > 0:  # a client that only waited has not written the mark
            operations.insert(0, Delete(self._mark, if_value=held.fence.key))
        return REQUESTS.batch(operations)

    def leave(self, held: Held, *, seconds: float | None = None) -> Steps[None]:
        """Release a lease, or leave the queue, within ``seconds`` if given."""
        held.given_back = True  # even if the request fails
        spec = self.leaving(held)
        *_, deleted = yield spec if seconds is None else Within(spec, seconds)
        if isinstance(deleted, RequestError):
            raise deleted
        held.is_gone = True

    def first(self) -> Steps[bytes | None]:
        """Return the label of the holder of the first permit, or None if there is no holder."""
        while True:
            waiters, _ = yield from self._waiters()
            if not waiters:
                return None
            record = yield REQUESTS.get(waiters[0].key, record_of)
            if record is not None:  # otherwise the holder has just left
                label: bytes = record.value
                return label

    def is_full(self) -> Steps[bool]:
        """Return whether all permits are held."""
        keys: int = yield count(self.prefix)
        return keys >= self.places

    def contenders(self) -> Steps[Contenders]:
        """Return the labels of the holders and of the waiters."""
        page = yield REQUESTS.page(self.prefix)
        items: list[Item[bytes]] = list(page.items)
        while (rest := REQUESTS.next_page(self.prefix, page, keys_only=False)) is not None:
            page = yield rest
            items += page.items
        labels = [item.value or b"" for item in sorted(items, key=attrgetter("create_rev"))]
        return Contenders(labels[: self.places], labels[self.places :])

    def _own_label(self) -> bytes:
        if self._label is not None:
            return self._label
        return f"{gethostname()}:{os.getpid()}".encode()  # not earlier: it may fork

    def _wait(self, held: Held, limits: Limits) -> Steps[bool]:
        mine = held.fence
        while True:
            waiters, at_rev = yield from self._waiters(limits.seconds)
            if not any(waiter.create_rev == mine.create_rev for waiter in waiters):
                raise LeaseLost(f"{self.name}: the session ended during the wait")
            ahead = [waiter for waiter in waiters if waiter.create_rev < mine.create_rev]
            if len(ahead) < self.places:
                if self.places > 1 and waiters[-1].create_rev > mine.create_rev:
                    yield from self._wake_next(mine, limits)
                return True
            if left(limits.deadline) == 0:
                return False
            yield from self._await_change(mine, self._next_change(ahead, at_rev + 1), limits)
            limits.begin_again()

    def _next_change(self, ahead: list[Item[bytes]], from_rev: int) -> Changed:
        """Return the change after which a waiter behind these keys must read the queue again."""
        if self.places == 1:
            return Changed(from_rev, ahead[-1].key)
        if len(ahead) - 1 < self.places:
            return Changed(from_rev, prefix=self.prefix)
        return Changed(from_rev, ahead[-1].key, seconds=STALLED_S * (len(ahead) // self.places))

    def _wake_next(self, mine: Fence, limits: Limits) -> Steps[None]:
        """Write the own key again. If that fails, the next waiter notices a free permit later."""
        write = Set(mine.key, self._own_label(), bind=True, fence=mine)
        seconds = min(limits.seconds, limits.short(_REPLY_S))
        try:
            yield Within(REQUESTS.write(write, mod_rev_of), seconds)
        except Fenced as error:
            raise LeaseLost(f"{self.name}: the session ended during the wait") from error
        except RequestError:
            limits.begin_again()

    def _await_change(self, mine: Fence, change: Changed, limits: Limits) -> Steps[None]:
        """Wait until the queue has changed, or the timeout of the call or the change has passed.

        There is no event if the session was replaced, or the cluster by one without its data. So
        the client also checks from time to time whether its own key still exists.
        """
        waited = 0.0
        while (seconds := min(left(limits.deadline), change.seconds, LOOK_S)) > 0:
            if (yield from first_change(msgspec.structs.replace(change, seconds=seconds))):
                return
            waited += seconds
            with suppress(RequestError):  # there may be no leader now
                record = yield Within(REQUESTS.get(mine.key, record_of), limits.short(_REPLY_S))
                if record is None or waited >= change.seconds:
                    return

    def _waiters(self, seconds: float | None = None) -> Steps[tuple[list[Item[bytes]], int]]:
        """Return the keys in the queue, in order, and the revision at which they were read."""
        spec = REQUESTS.page(self.prefix, limit=WAITERS_MAX, keys_only=True)
        page = yield spec if seconds is None else Within(spec, seconds)
        return sorted(page.items, key=attrgetter("create_rev")), page.at_rev

    def _wait_for_delay(self, held: Held, limits: Limits) -> Steps[None]:
        """Wait if the previous holder did not release the lock: its work may still be running."""
        if self._delay <= 0:
            return
        if (yield Within(REQUESTS.get(self._mark, record_of), limits.seconds)) is not None:
            yield Pause(self._delay)
            limits.begin_again()
        mark = REQUESTS.write(Set(self._mark, held.fence.key, fence=held.fence), mod_rev_of)
        try:
            yield Within(mark, limits.seconds)
        except Fenced as error:
            raise LeaseLost(f"{self.name}: its key was deleted during the delay") from error
