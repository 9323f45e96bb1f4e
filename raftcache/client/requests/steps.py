"""Calls that need several requests, written as generators.

A generator yields a step and receives its result. Both clients can run it, so its logic is written
once, without threads or an event loop. Steps run in the caller's thread, because they call its
functions and codecs. A single request, with its retries, is a coroutine (``connections``) instead:
a worker can take it over, so that a signal handler never interrupts it halfway.
"""

import math
from collections.abc import Awaitable, Callable, Generator
from typing import Any, Final, TypeAlias, TypeVar

import msgspec

from raftcache.errors import Compacted, OutcomeUnknown, Undecodable

from .specs import RequestBuilder, RequestSpec
from .value_codecs import BYTES

T = TypeVar("T")

REQUESTS: Final = RequestBuilder(BYTES)
"""Builds requests for stored bytes, independently of the client's codec."""


class NeedSession(msgspec.Struct, frozen=True):
    """Step: return the client's session; open one if necessary."""

    seconds: float
    """The time limit."""


class Within(msgspec.Struct, frozen=True):
    """Step: send a request with a timeout of its own, in seconds."""

    spec: RequestSpec[Any]
    seconds: float


class Pause(msgspec.Struct, frozen=True):
    """Step: wait for this many seconds."""

    seconds: float


class Await(msgspec.Struct, frozen=True):
    """Step: wait for the result of a coroutine function of the program."""

    result: Awaitable[Any]


class Changed(msgspec.Struct, frozen=True):
    """Step: wait for a change of a key, or of a prefix, from a revision on.

    The result is the event, or None after the timeout. Use it through :func:`first_change`.
    """

    from_rev: int
    key: bytes | None = None
    prefix: bytes | None = None
    seconds: float = math.inf
    """The timeout."""


Step: TypeAlias = RequestSpec[Any] | Within | NeedSession | Pause | Await | Changed
"""A request without a timeout of its own must end by the deadline of the whole call."""
Steps: TypeAlias = Generator[Step, Any, T]


def run_steps(steps: Steps[T], perform: Callable[[Any], object]) -> T:
    """Perform each step with a blocking function, and return the result of the call."""
    try:
        step = next(steps)
        while True:
            try:
                result = perform(step)
            except BaseException as error:  # noqa: BLE001 - the generator handles it
                step = steps.throw(error)
            else:
                step = steps.send(result)
    except StopIteration as end:
        done: T = end.value
        return done


async def await_steps(steps: Steps[T], perform: Callable[[Any], Awaitable[object]]) -> T:
    """Like :func:`run_steps`, with a coroutine function."""
    try:
        step = next(steps)
        while True:
            try:
                result = await perform(step)
            except BaseException as error:  # noqa: BLE001 - the generator handles it
                step = steps.throw(error)
            else:
                step = steps.send(result)
    except StopIteration as end:
        done: T = end.value
        return done


def unless_dropped(write: Step) -> Steps[Any]:
    """Return the result of a write, or None if it took effect and its reply was not saved."""
    try:
        return (yield write)
    except OutcomeUnknown as error:
        if error.applied != "yes":
            raise
        return None


def first_change(step: Changed) -> Steps[str | None]:
    """Wait for a change and return the ``kind`` of its event, or None after the timeout.

    "compacted" means that the history no longer reaches back to the revision.
    """
    try:
        event = yield step
    except Compacted:
        return "compacted"
    except Undecodable:  # the values of recipes are not for the codec of the client
        return "set"
    return None if event is None else str(event.kind)
