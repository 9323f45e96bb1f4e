"""Drops each request of a call in turn, until the deadline, and checks what the call reports.

- A call that succeeds has the same result and effect as when no request is lost.
- A call that fails with a definite error has no effect, even if its requests arrive later.
- A call ends at its own deadline, and does not wait for another, longer timeout.
"""

import re
import time
from collections.abc import Callable
from typing import Any, NamedTuple

from raftcache.client.requests.recipe_keys import JOB_COUNTER
from raftcache.common.formats.job_keys import DUE, parse_state
from raftcache.errors import DefiniteError, RequestError
from raftcache.operations import HELD_PREFIX
from raftcache.store.collections.actions import Ranks, Slice

from .fake_node import BACKGROUND_OPS
from .memory_node import MemoryNode
from .waiting import BOUND_S, wait_until

TIMEOUTS_S = (0.06, 0.3, 2, 10)
"""The timeouts to try, in order.

The first timeout is just long enough for a call without retries. On a busy host, a call may time
out before it sends the request that is to be dropped. It then runs again with the next timeout.
"""
LONG_S = 2 * BOUND_S
"""The value for all other timeouts. A call that waits this long fails the test."""

_OF_AN_ATTEMPT = {"id", "timeout_ms", "wait_ms", "waited_ms", "session", "seq", "ack"}
_RANDOM = re.compile(rb"[0-9a-f]+-[0-9a-f]+$|:\d+:[0-9a-f]+$")
"""Matches the random parts of the names of waiters and of the tokens of claims."""


def _comparable(value):
    if state := parse_state(value):
        attempts, due_ms = state
        return b"%d attempts%b" % (attempts, b", delayed" * (due_ms > DUE))
    return _RANDOM.sub(b"*", value)


def _content(request):
    """Return the fields of a request that stay the same when it is retried."""
    fields = {name: value for name, value in request.items() if name not in _OF_AN_ATTEMPT}
    return fields | {"ops": list(map(_content, fields.get("ops", ())))}


class LossyNode(MemoryNode):
    """An in-process node that drops the requests for which ``loses(request)`` is true."""

    def __init__(self, *arguments, **settings):
        self.loses = lambda _request: False
        self.lost = []
        super().__init__(*arguments, **settings)

    def count_distinct(self, start):
        """Count the requests from the position ``start`` on, without their retries."""
        return len({repr(_content(request)) for request in self.requests[start:]})

    def lose_request(self, position):
        """Drop the request at ``position``, counted from now, and all its retries.

        If ``position`` is None, drop nothing. Return a list that records all requests except
        retries and background requests.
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
        """Execute and answer the dropped requests now, and stop dropping requests."""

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
            if not item["key"].endswith(JOB_COUNTER)  # A failed call may skip job IDs.
            # Pops are acknowledged or requeued in the background.
            and not item["key"].startswith(HELD_PREFIX)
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
    """A node and a call that is ready to run. The call fails with the Python client's errors."""

    node: LossyNode
    call: Callable[[], Any]
    until: Callable[..., Any] = wait_until
    """Waits for a condition while letting the client do its background work."""


class Promise(NamedTuple):
    """How the guarantees of a call differ from the rules in this module's docstring."""

    is_undone: bool = False
    """After any error, the call's effect is undone in the background."""
    is_completed: bool = False
    """After any error, the call is completed in the background."""
    is_best_effort: bool = False
    """The call succeeds even if it has no effect."""
    may_find_nothing: bool = False
    """The call may return None at its deadline."""


USUAL = Promise()


def check_lost_requests(prepare, promise=USUAL):
    """Run a call once without faults, and then once for each request, dropping that request.

    ``prepare(timeout)`` is a context manager that yields a ``Prepared`` call. It must set up the
    same keys each time.
    """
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
    """Drop one request of a call, and check the outcome.

    Return False if the call reached its deadline before it sent that request.
    """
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
