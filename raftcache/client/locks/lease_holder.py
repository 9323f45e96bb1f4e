"""What the locks, semaphores and elections of both clients have in common.

Threads or tasks can share one lock object. Each of them releases the place that it acquired itself.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any, Generic, TypeAlias, TypeVar

from ...errors import RequestError, Timeout
from ..block_end import Block, at_end
from ..client_base import ClientBase, check_client
from ..requests.sessions import SessionListener, State
from ..requests.specs import parse_timeout
from ..requests.steps import Steps
from ..requests.values import Seconds, Text, seconds_of
from ..resources import NotCopyable
from .lease_queue import LAST_REPLY_S, Held, Limits, Queue

C = TypeVar("C", bound=ClientBase[Any])
OnRisk: TypeAlias = Callable[[Held], None] | None


class LeaseHolderBase(NotCopyable, Generic[C]):
    """Holds places of a queue through one client."""

    def __init__(
        self, client: C, queue_in: Callable[..., Queue], timeout: Seconds | None, on_risk: OnRisk
    ) -> None:
        name = type(self).__name__
        is_async = hasattr(self, "__aenter__")
        other = name.removeprefix("Async") if is_async else f"Async{name}"
        check_client(client, name, other, is_async=is_async)
        self._client: C = client._root  # noqa: SLF001 - the queue has whole keys
        self._queue = queue = queue_in(namespace=client._prefix)  # noqa: SLF001 - for recipes
        self._timeout = None if timeout is None else parse_timeout(timeout)
        self._on_risk = on_risk
        self._entered: list[Held] = client._entered.setdefault(queue.prefix, [])  # noqa: SLF001
        """The places of open ``with`` blocks, in order, for this client and name."""
        self._acquired: list[Held] = []
        """The places that this object has acquired and not released, in order."""

    def __repr__(self) -> str:
        """Return the name of the lock, semaphore or election."""
        return f"<{type(self).__name__} {self._queue.name!r}>"

    def _advice(self) -> str:
        name = type(self).__name__
        return f"create a client there, and with it a {name} of the same name, {self._queue.name!r}"

    def _acquire(
        self, begun: list[Held], timeout: Seconds | None, owner: object
    ) -> Steps[Held | None]:
        """Wait for a place; leave the queue after the timeout. ``begun`` as in :class:`Queue`."""
        timeout = self._timeout if timeout is None else seconds_of(timeout)
        if timeout is None:
            self._check_not_held(owner)
        limits = Limits(timeout, self._client._timeout)  # noqa: SLF001 - for recipes
        held = yield from self._queue.enter(begun, limits)
        if held is not None:
            held.owner = owner
            self._acquired.append(held)
            self._listen(held)
            return held
        try:
            yield from self._queue.leave(begun[-1], seconds=LAST_REPLY_S)
        except RequestError:
            self._abandon(begun)
        return None

    def _enter(
        self, begun: list[Held], owner: object, block: Block, clear: Callable[[Held], None]
    ) -> Steps[Held]:
        """Wait for the place of a ``with`` block; ``clear`` releases it if ``__exit__`` fails."""
        self._check_not_held(owner)
        held = yield from self._acquire(begun, None, owner)
        if held is None:
            raise Timeout(
                f"{self._queue.name!r} was not acquired within {self._timeout:g} s, because others"
                " hold it. This client holds nothing and no longer waits: try again later, or with"
                " a longer timeout",
                applied="no",
            )
        held.recipe = self
        self._entered.append(held)
        at_end(block, partial(clear, held))
        return held

    def _check_not_held(self, owner: object) -> None:
        """Raise an error if ``owner`` would wait for itself."""
        if self._queue.places == 1 and any(
            held.owner == owner and held.state() is not State.LOST for held in [*self._entered]
        ):
            raise RuntimeError(
                f"{self._queue.name!r} is already held by this thread or task, in a `with` block"
                " around this one. It would wait for itself forever, because locks are not"
                " reentrant"
            )

    def _last_acquired(self, owner: object) -> Held:
        """Return the place that ``release`` without an argument releases.

        Raises:
            RuntimeError: ``owner`` has none. It must not release the place of another one.
        """
        acquired = [*reversed(self._acquired)]
        for held in acquired:
            if held.owner == owner:
                return held
        for held in acquired:
            if self._has_ended(held.owner):
                return held
        raise RuntimeError(
            f"this thread or task holds no place of {self._queue.name!r} that it acquired with this"
            f" {type(self).__name__} object. To release the place of another one, pass what"
            " `acquire` returned"
        )

    def _has_ended(self, owner: object) -> bool:  # noqa: ARG002 - a thread's number is used again
        """Return whether the owner of a place is a task that has ended."""
        return False

    def _release(self, held: Held) -> Steps[None]:
        self._forget(held)
        self._stop_listening(held)
        if not held.is_over:
            yield from self._queue.leave(held)

    @contextmanager
    def _leave_block(self, owner: object, kind: type[BaseException] | None) -> Iterator[Held]:
        """Return the place that ``owner`` has to release, and handle a failure or an earlier loss.

        Raises:
            LeaseLost: The place was lost during the block, and the block did not notice.
            RequestError: The place could not be released now, and the block neither noticed a risk
                nor raised an exception.
        """
        # Another task may leave the block than entered it, as in test fixtures.
        mine = [held for held in self._entered if held.recipe is self]
        held = next((one for one in reversed(mine) if one.owner == owner), mine[-1])
        self._entered.remove(held)
        is_noticed = kind is not None or held.is_noticed
        loss = held.loss() if held.state() is State.LOST and not held.given_back else None
        try:
            yield held
        except RequestError:
            if not is_noticed:
                raise
        if loss is not None and not is_noticed:
            raise loss

    def _abandon(self, begun: list[Held]) -> None:
        """Release places in the background, until it succeeds or their session has ended."""
        for held in begun:
            if held in self._entered:
                self._entered.remove(held)
            self._release_later(held)

    def _release_later(self, held: Held) -> None:
        """Release a place in the background. A ``with`` block that has it still ends in order."""
        held.given_back = True
        self._forget(held)
        if not held.is_over:
            spec = self._queue.leaving(held)
            self._client._delete_later(held.session, spec)  # noqa: SLF001 - as above

    def _forget(self, held: Held) -> None:
        with suppress(ValueError):  # it was released before, or through another object
            self._acquired.remove(held)

    def _abandon_block(self, held: Held) -> None:
        """Release the place of a block that has ended, if ``__exit__`` did not."""
        if not held.given_back:
            self._abandon([held])  # has no effect if the place was lost
            self._stop_listening(held)

    def _listen(self, held: Held) -> None:
        on_risk = self._on_risk
        if on_risk is None:
            return

        def listener(state: State) -> None:
            if state is not State.CONNECTED and not (held.given_back or held.session.is_inherited):
                held.is_noticed = True
                on_risk(held)

        held.listener = SessionListener(listener, held.bound)
        self._client.add_listener(held.listener)

    def _stop_listening(self, held: Held) -> None:
        listener, held.listener = held.listener, None
        if listener is not None:
            self._client.remove_listener(listener)


class LockBase(LeaseHolderBase[C]):
    """A queue with one place."""

    def __init__(
        self,
        client: C,
        name: str,
        *,
        timeout: Seconds | None = None,
        delay: Seconds = 0.0,
        on_risk: OnRisk = None,
        identifier: Text | None = None,
    ) -> None:
        queue = partial(Queue, "lock", name, label=identifier, delay=delay)
        super().__init__(client, queue, timeout, on_risk)


class SemaphoreBase(LeaseHolderBase[C]):
    """A queue with several places."""

    def __init__(
        self,
        client: C,
        name: str,
        places: int,
        *,
        timeout: Seconds | None = None,
        on_risk: OnRisk = None,
        identifier: Text | None = None,
    ) -> None:
        queue = partial(Queue, "semaphore", name, places=places, label=identifier)
        super().__init__(client, queue, timeout, on_risk)


class ElectionBase(LeaseHolderBase[C]):
    """A queue with one place, whose holder has a label."""

    def __init__(
        self,
        client: C,
        name: str,
        candidate: Text = b"",
        *,
        timeout: Seconds | None = None,
        on_risk: OnRisk = None,
    ) -> None:
        super().__init__(
            client, partial(Queue, "election", name, label=candidate), timeout, on_risk
        )
