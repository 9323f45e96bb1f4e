"""Executes the commands of one connection, so that they take effect in the order of their arrival.

Consecutive reads share a request, and so do consecutive writes. Writes with reads between them
share a commit by the rules of ``mixed``. Scripts share one too, also with the plain commands
between them.
"""

import logging
from collections import deque
from collections.abc import Callable, Coroutine
from itertools import islice
from operator import methodcaller
from typing import Final, TypeAlias

import msgspec

from ....client.raw import Fields
from ....errors import RequestError, TooLarge, Unreachable
from ..backend import (
    COMMON_LANES,
    OPERATIONS_MAX,
    PARTIAL_REFUSALS,
    Backend,
    Lane,
    Outcome,
    is_cut_short,
    lane_of,
)
from ..commands.dispatch import Waiting
from ..commands.error_replies import reply_of
from ..commands.plans import Plan
from ..replies import Reply, ReplyError
from ..scripts.commands import ScriptCommand, Scripts, can_follow
from ..scripts.commits import GROUP_MAX
from . import mixed

QueuedCommand: TypeAlias = Plan | ScriptCommand | Waiting

_SKIPPED: Final = Unreachable("it was not sent, because an earlier command got no answer")
_DEFECT: Final = "ERR an error in the gateway: see its log; a write may have taken effect"
_IS_OK: Final = methodcaller("get", "ok")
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
        reply: Callable[[list[Reply]], None],
        resume: Callable[[], None],
    ) -> None:
        self.steps: deque[QueuedCommand] = deque()
        self.is_waiting = False
        self.is_failing = False
        """Whether no majority has answered. Then commands that have already arrived fail at once,
        so that their timeouts do not add up. The connection receives no others meanwhile."""
        self._backend = backend
        self._scripts = scripts
        self._shared_max = GROUP_MAX
        """How many commands may try to share the commit of a script."""
        self._reply = reply
        self._resume = resume
        self._sent: list[Plan] = []
        self._lane = Lane.ALONE
        self._singly = 0
        """How many plans are sent one by one, because they were refused together."""
        self._unmixed = 0
        """How many plans do not try to share a commit with reads, because that has just failed."""
        self._mixed_max = OPERATIONS_MAX
        """How many plans may try to share a commit with reads."""
        self._outages = 0

    def run(self) -> None:
        """Answer the first command, or send it with those that can follow it at once."""
        step = self.steps[0]
        self._outages = self._backend.outages
        if not isinstance(step, Plan):
            self._start(step)
        elif not step.operations:
            self._answer([step], [])
        elif self.is_failing:
            self._answer([step], _SKIPPED)
        else:
            self.is_waiting = True
            self._send(step)

    def adopt(self, plan: Plan, outcome: Outcome, outages: int) -> None:
        """Answer a plan that the connection has sent by itself, after this many outages."""
        self.steps.append(plan)
        self._sent = [plan]
        self._outages = outages
        self._on_outcome(outcome)

    def close(self) -> None:
        """Drop the commands that were not sent."""
        for step in islice(self.steps, int(self.is_waiting), None):
            if isinstance(step, Coroutine):
                step.close()

    def _start(self, step: ScriptCommand | Waiting) -> None:
        work = self._run_scripts(step) if isinstance(step, ScriptCommand) else step
        if self.is_failing:
            work.close()
            self._finish([reply_of(_SKIPPED, writes=True)])
        else:
            self.is_waiting = True
            self._backend.start(self._await(work))

    def _send(self, first: Plan) -> None:
        lane = self._lane = lane_of(first.operations)
        if lane is Lane.ALONE or self._singly:
            self._sent, operations = [first], first.operations
        else:
            self._sent, operations = self._of_lane(lane)
        has_room = len(self._sent) < len(self.steps) and len(operations) < OPERATIONS_MAX
        if has_room and not (self._singly or self._unmixed) and first.writes:
            plans = mixed.candidates(islice(self.steps, self._mixed_max))
            if len(plans) > len(self._sent):
                self._backend.start(self._send_mixed(plans))
                return
            self._mixed_max = min(OPERATIONS_MAX, 2 * self._mixed_max)  # It may have been too low.
        self._backend.submit(operations, lane, len(_encode(operations)), self._on_outcome)

    def _of_lane(self, lane: Lane) -> tuple[list[Plan], list[Fields]]:
        """Return the first plans that can share a request in this lane, and their operations."""
        plans: list[Plan] = []
        operations: list[Fields] = []
        room = self._backend.operations_max(lane)
        for step in self.steps:
            if type(step) is not Plan:
                break
            own = step.operations
            count = len(own)
            is_common = count == 1 and COMMON_LANES.get(own[0]["op"]) is lane
            room -= count
            if (own and not is_common and lane_of(own) is not lane) or (room < 0 and plans):
                break
            plans.append(step)
            operations += own
        return plans, operations

    async def _send_mixed(self, plans: list[Plan]) -> None:
        try:
            count, outcome = await mixed.execute(self._backend, plans, len(self._sent))
        except Exception:  # noqa: BLE001 - the connection must get its replies
            self._finish([report_defect()] * len(plans))
            self._go_on()
            return
        if count:
            shared = self._mixed_max if count == len(plans) else count
            self._mixed_max = min(OPERATIONS_MAX, 2 * shared)
            self._sent = plans[:count]
            self._on_outcome(outcome)
        else:
            self._unmixed = len(plans)
            self._go_on()

    def _on_outcome(self, outcome: Outcome) -> None:
        plans = self._sent
        self._sent = []
        if isinstance(outcome, PARTIAL_REFUSALS) and len(plans) > 1:
            self._singly = len(plans)
        elif (fallback := plans[0].fallback) and _had_no_room(plans[0], outcome):
            self._backend.start(self._await(fallback()))
            return
        elif isinstance(outcome, RequestError):
            self.is_failing = self._backend.outages != self._outages
            self._answer(plans, outcome)
        else:
            is_cut = self._lane is Lane.READS and is_cut_short(outcome)
            self._answer(_before_cut(plans, outcome) if is_cut else plans, outcome)
        self._go_on()

    async def _run_scripts(self, first: ScriptCommand) -> Reply:
        """Answer a script and the commands that share its commit, but return the last reply."""
        others: list[Plan | ScriptCommand] = []
        for step in islice(self.steps, 1, self._shared_max):
            if not (isinstance(step, ScriptCommand) or (type(step) is Plan and can_follow(step))):
                break
            others.append(step)
        while others and isinstance(others[-1], Plan):  # Without a copy, they cannot conflict.
            others.pop()
        *replies, last = await self._scripts.run_some(first, others)
        shared = self._shared_max if len(replies) == len(others) else len(replies) + 1
        self._shared_max = min(GROUP_MAX, 2 * shared)
        self._finish(replies)
        return last

    def _answer(self, plans: list[Plan], outcome: Outcome) -> None:
        replies: list[Reply] = []
        results = outcome if isinstance(outcome, list) else []
        is_ok = results is outcome and all(map(_IS_OK, results))
        end = 0
        for plan in plans:
            start = end
            end += len(plan.operations)
            try:
                if is_ok:
                    replies.append(plan.reply(results[start:end]))
                elif isinstance(outcome, RequestError) and plan.operations:
                    replies.append(reply_of(outcome, writes=plan.writes))
                else:
                    replies.append(plan.answer(results[start:end]))
            except ReplyError as error:
                replies.append(ReplyError(error.text))
            except Exception:  # noqa: BLE001 - other commands must not fail with it
                replies.append(report_defect())
        self._finish(replies)

    def _finish(self, replies: list[Reply]) -> None:
        """Remove the first commands, and pass on their replies."""
        count = len(replies)
        if count == len(self.steps):
            self.steps.clear()
        else:
            for _ in replies:
                self.steps.popleft()
        if self._singly or self._unmixed:
            self._singly = max(0, self._singly - count)
            self._unmixed = max(0, self._unmixed - count)
        self._reply(replies)

    async def _await(self, work: Waiting) -> None:
        reply: Reply
        try:
            reply = await work
        except ReplyError as error:
            reply = error
        except Exception:  # noqa: BLE001 - as above
            reply = report_defect()
        self.is_failing = isinstance(reply, ReplyError) and self._backend.outages != self._outages
        self._finish([reply])
        self._go_on()

    def _go_on(self) -> None:
        self.is_waiting = False
        self._resume()


def _had_no_room(plan: Plan, outcome: Outcome) -> bool:
    """Return whether the first plan of a request was too large for it, or for its reply."""
    if isinstance(outcome, list):
        results = outcome[: len(plan.operations)]
        return is_cut_short(results[0].get("results", results))
    return isinstance(outcome, TooLarge)


def _before_cut(reads: list[Plan], results: list[Fields]) -> list[Plan]:
    """Return the reads before the first that had no room behind others, which is repeated."""
    end = 0
    for position, plan in enumerate(reads):
        start = end
        end += len(plan.operations)
        if start and is_cut_short(results[start:end]):
            return reads[:position]
    return reads
