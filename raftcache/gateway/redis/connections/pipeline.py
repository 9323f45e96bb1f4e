"""Executes the commands of one connection, so that they take effect in the order of their arrival.

Consecutive reads share a request, and so do consecutive writes. A read never shares one with a
later write, because it may have to be repeated. Scripts share a commit, also with the plain
commands between them.
"""

import logging
from collections import deque
from collections.abc import Callable, Coroutine
from itertools import islice
from typing import Any, Final, TypeAlias

import msgspec

from ....client.raw import Fields
from ....errors import RequestError, TooLarge, Unreachable
from ..backend import (
    BYTES_MAX,
    OPERATIONS_MAX,
    PARTIAL_REFUSALS,
    Backend,
    Lane,
    Outcome,
    is_cut_short,
    lane_of,
)
from ..commands.error_replies import reply_of
from ..commands.plans import Plan
from ..replies import Reply, ReplyError
from ..scripts.commands import ScriptCommand, Scripts, can_follow
from ..scripts.commits import GROUP_MAX

Work: TypeAlias = Coroutine[Any, Any, Reply]
QueuedCommand: TypeAlias = Plan | ScriptCommand | Work

_SKIPPED: Final = Unreachable("it was not sent, because an earlier command got no answer")
_DEFECT: Final = "ERR an error in the gateway: see its log; a write may have taken effect"
_encode: Final = msgspec.msgpack.Encoder().encode

_log = logging.getLogger("raftcache.gateway")


def report_defect() -> ReplyError:
    """Log the current exception, and return the reply to the command that has caused it."""
    _log.exception("an error in the Redis gateway")
    return ReplyError(_DEFECT)


class Pipeline:
    """The commands of a connection that have begun and are not answered.

    ``reply`` gets the replies in order. ``resume`` is called when ``is_waiting`` has become false.
    """

    def __init__(
        self,
        backend: Backend,
        scripts: Scripts,
        reply: Callable[[Reply], None],
        resume: Callable[[], None],
    ) -> None:
        self.steps: deque[tuple[QueuedCommand, Lane | None, int]] = deque()
        """Each with its size in bytes. Only a plan with operations has a lane."""
        self.held_bytes = 0
        self.is_waiting = False
        self.is_failing = False
        """Whether no majority has answered. Then commands that have already arrived fail at once,
        so that their timeouts do not add up."""
        self._backend = backend
        self._scripts = scripts
        self._shared_max = GROUP_MAX
        """How many commands may try to share the commit of a script."""
        self._reply = reply
        self._resume = resume
        self._sent = 0
        self._singly = 0
        """How many plans are sent one by one, because they were refused together."""
        self._outages = 0

    def add(self, step: QueuedCommand) -> bool:
        """Add a command; return whether the next one may begin before this one is answered."""
        if isinstance(step, ScriptCommand):
            lane = None
            size = len(_encode(step.arguments))
        elif isinstance(step, Plan) and step.operations:
            lane = lane_of(step.operations)
            size = len(_encode(step.operations))
        else:
            self.steps.append((step, None, 0))
            return isinstance(step, Plan) and len(self.steps) < OPERATIONS_MAX
        self.held_bytes += size
        self.steps.append((step, lane, size))
        return self.held_bytes < BYTES_MAX and len(self.steps) < OPERATIONS_MAX

    def run(self) -> None:
        """Answer the first command, or send it with those that can follow it at once."""
        step, lane, size = self.steps[0]
        self._outages = self._backend.outages
        if not isinstance(step, Plan):
            self.is_waiting = True
            work = self._run_scripts(step) if isinstance(step, ScriptCommand) else step
            self._backend.start(self._await(work))
        elif lane is None:
            self._answer(step, [])
        elif self.is_failing:
            self._answer(step, _SKIPPED)
        else:
            self.is_waiting = True
            self._sent = 1
            operations = step.operations
            if len(self.steps) > 1 and lane is not Lane.ALONE and not self._singly:
                operations, size = self._with_following([*operations], lane, size)
            self._backend.submit(operations, lane, size, self._on_outcome)

    def adopt(self, plan: Plan, outcome: Outcome, outages: int) -> None:
        """Answer a plan that the connection has sent by itself, after this many outages."""
        self.steps.append((plan, None, 0))
        self._sent = 1
        self._outages = outages
        self._on_outcome(outcome)

    def close(self) -> None:
        """Drop the commands that were not sent."""
        for step, _, _ in islice(self.steps, int(self.is_waiting), None):
            if not isinstance(step, Plan | ScriptCommand):
                step.close()

    def _with_following(
        self, operations: list[Fields], lane: Lane, size: int
    ) -> tuple[list[Fields], int]:
        for step, its_lane, its_size in islice(self.steps, 1, None):
            if not isinstance(step, Plan) or its_lane not in {lane, None}:
                break
            if len(operations) + len(step.operations) > OPERATIONS_MAX:
                break
            operations += step.operations
            size += its_size
            self._sent += 1
        return operations, size

    def _on_outcome(self, outcome: Outcome) -> None:
        if isinstance(outcome, PARTIAL_REFUSALS) and self._sent > 1:
            self._singly = self._sent
        elif fallback := self._fallback_for(outcome):
            self._backend.start(self._await(fallback))
            return
        else:
            failed = isinstance(outcome, RequestError)
            end = 0
            self.is_failing = failed and self._backend.outages != self._outages
            for _ in range(self._sent):
                plan, lane, _ = self.steps[0]
                assert isinstance(plan, Plan), "only plans are sent"
                if isinstance(outcome, RequestError):
                    self._answer(plan, outcome if plan.operations else [])
                    continue
                start, end = end, end + len(plan.operations)
                results = outcome[start:end]
                if start and lane is Lane.READS and is_cut_short(results):
                    break
                self._answer(plan, results)
        self.is_waiting = False
        self._resume()

    def _fallback_for(self, outcome: Outcome) -> Work | None:
        """Return what executes the first command, if it was too large for one request."""
        plan = self.steps[0][0]
        if not isinstance(plan, Plan) or plan.fallback is None:
            return None
        is_cut = isinstance(outcome, list) and is_cut_short(outcome[: len(plan.operations)])
        return plan.fallback() if is_cut or isinstance(outcome, TooLarge) else None

    async def _run_scripts(self, first: ScriptCommand) -> Reply:
        """Answer a script and the commands that share its commit, but return the last reply."""
        others: list[Plan | ScriptCommand] = []
        for step, _, _ in islice(self.steps, 1, self._shared_max):
            if not (
                isinstance(step, ScriptCommand) or (isinstance(step, Plan) and can_follow(step))
            ):
                break
            others.append(step)
        while others and isinstance(others[-1], Plan):  # Without a copy, they cannot conflict.
            others.pop()
        *replies, last = await self._scripts.run_some(first, others)
        shared = self._shared_max if len(replies) == len(others) else len(replies) + 1
        self._shared_max = min(GROUP_MAX, 2 * shared)
        for reply in replies:
            self.held_bytes -= self.steps.popleft()[2]
            self._reply(reply)
        return last

    def _answer(self, plan: Plan, outcome: Outcome) -> None:
        self.held_bytes -= self.steps.popleft()[2]
        if self._singly:
            self._singly -= 1
        reply: Reply
        try:
            if isinstance(outcome, RequestError):
                reply = reply_of(outcome, writes=plan.writes)
            else:
                reply = plan.answer(outcome)
        except ReplyError as error:
            reply = error
        except Exception:  # noqa: BLE001 - other commands must not fail with it
            reply = report_defect()
        self._reply(reply)

    async def _await(self, work: Work) -> None:
        reply: Reply
        try:
            if self.is_failing:
                work.close()
                reply = reply_of(_SKIPPED, writes=True)
            else:
                reply = await work
        except ReplyError as error:
            reply = error
        except Exception:  # noqa: BLE001 - as above
            reply = report_defect()
        self.is_failing |= isinstance(reply, ReplyError) and self._backend.outages != self._outages
        self.held_bytes -= self.steps.popleft()[2]
        self._reply(reply)
        self.is_waiting = False
        self._resume()
