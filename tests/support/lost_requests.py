"""Loses each request of a call in turn, until the deadline, and checks what the call reports.

- A call that succeeds has the result and the effect that it has without a loss.
- A call that fails with a definite error has no effect, even if its requests arrive later.
- A call ends by itself, long before any other time limit than its own.
"""

import re
import time
from collections.abc import Callable
from typing import Any, NamedTuple

from raftcache.client.requests.recipe_keys import JOB_COUNTER
from raftcache.common.job_keys import DUE, parse_state
from raftcache.errors import DefiniteError, RequestError
from raftcache.operations import HELD_PREFIX
from raftcache.store.collections.actions import Ranks, Slice

from .fake_node import BACKGROUND_OPS
from .memory_node import MemoryNode
from .waiting import BOUND_S, wait_until

TIMEOUTS_S = (0.06, 0.3, 2, 10)
"""The first is just long enough for the direct path of a call. The others are for a busy host."""
LONG_S = 2 * BOUND_S
"""The time limits that a call must not wait for."""

_OF_AN_ATTEMPT = {"id", "timeout_ms", "wait_ms", "session", "seq", "ack"}
_RANDOM = re.compile(rb"[0-9a-f]+-[0-9a-f]+$|:\d+:[0-9a-f]+$")
"""The names of waiters, and the tokens of claims."""


def _comparable(value):
    if state := parse_state(value):
        attempts, due_ms = state
        return b"%d attempts%b" % (attempts, b", delayed" * (due_ms > DUE))
    return _RANDOM.sub(b"*", value)


def _content(request):
    """Return what a request has in common with its repetitions."""
    fields = {name: value for name, value in request.items() if name not in _OF_AN_ATTEMPT}
    return fields | {"ops": [*map(_content, fields.get("ops", ()))]}


class LossyNode(MemoryNode):
    """A real server that does not get the requests for which ``loses`` is true."""

    def __init__(self, *arguments, **settings):
        self.loses = lambda _request: False
        self.lost = []
        super().__init__(*arguments, **settings)

    def lose_request(self, position):
        """Lose the request at this position from now on, with its repetitions. None: lose none.

        Return the list that receives the requests, without repetitions.
        """
        seen = []

        def loses(request):
            if request["op"] in BACKGROUND_OPS:
                return False
            if (content := _content(request)) not in seen:
                seen.append(content)
            return seen.index(content) == position

        self.loses = loses
        return seen

    def deliver_late(self):
        """Execute the lost requests now, answer them, and lose no more."""

        def deliver():
            self.loses = lambda _request: False
            lost, self.lost = self.lost, []
            for self._envelope, request in lost:
                MemoryNode._serve(self, request)

        self.in_thread(deliver)

    def contents(self):
        """Return all keys and values without their random parts, and whether they expire."""
        return sorted(
            (
                _RANDOM.sub(b"*", item["key"]) if item.get("session") else item["key"],
                self._elements(item["key"]) if item.get("type") else _comparable(item["value"]),
                item.get("ttl_ms") is not None,
            )
            for item in self.ask("range", prefix=b"", collections=True)["items"]
            if not item["key"].endswith(JOB_COUNTER)  # IDs may be left out
            and not item["key"].startswith(HELD_PREFIX)  # settled in the background
        )

    def _elements(self, key):
        result = self.ask("collection_read", key=key, action=Slice(Ranks()))
        return [result[name] for name in ("members", "values", "scores")]

    def _serve(self, request):
        if self.loses(request):
            self.lost.append((self._envelope, request))
        else:
            super()._serve(request)


class Prepared(NamedTuple):
    """A call that is ready to be made. It raises the errors of the client."""

    node: LossyNode
    call: Callable[[], Any]
    until: Callable[..., Any] = wait_until
    """Waits for a condition while the caller does its background work."""


class Promise(NamedTuple):
    """How a call differs from the usual rules."""

    is_undone: bool = False
    """After any error, its effect is undone in the background."""
    is_completed: bool = False
    """After any error, it is completed in the background."""
    is_best_effort: bool = False
    """It succeeds even if it has no effect."""
    may_find_nothing: bool = False
    """It returns None at its deadline."""


USUAL = Promise()


def check_lost_requests(prepare, promise=USUAL):
    """Check a call. The context ``prepare(timeout)`` yields it, each time with the same keys."""
    with prepare(BOUND_S) as (node, call, _):
        requests = node.lose_request(None)
        expected = call(), node.contents()
        names = [request["op"] for request in requests]
    assert names, "the call has sent no request"
    for position, name in enumerate(names):
        for seconds in TIMEOUTS_S:
            with prepare(seconds) as prepared:
                try:
                    if _check_loss(prepared, position, expected, promise):
                        break
                except AssertionError as error:
                    error.add_note(f"request {position} of {names} was lost: {name}")
                    raise
                finally:
                    prepared.node.deliver_late()
        else:
            raise AssertionError(f"request {position} of {names} was never sent")


def _check_loss(prepared, position, expected, promise):
    """Return False if the call has reached its deadline before the request was sent."""
    node, call, until = prepared
    expected_result, after = expected
    before = node.contents()
    node.lose_request(position)
    began, result, error = time.monotonic(), None, None
    try:
        result = call()
    except RequestError as raised:
        error = raised
    assert time.monotonic() - began < BOUND_S, "the call has ignored its deadline"

    if error is None:
        if result is not None or not promise.may_find_nothing:
            assert result == expected_result, f"{result} instead of {expected_result}"
        if not promise.is_best_effort:
            found = node.contents()
            assert found == after, f"a success with {found} instead of {after}"
        return True

    was_lost = bool(node.lost)
    node.deliver_late()
    if promise.is_completed:
        until(lambda: not was_lost or node.contents() == after, f"the keys are {after}")
    elif promise.is_undone:
        until(lambda: node.contents() == before, f"the keys are {before}")
    elif isinstance(error, DefiniteError) or error.applied == "no":
        assert node.contents() == before, f"the call had an effect despite {error!r}"
    return was_lost
