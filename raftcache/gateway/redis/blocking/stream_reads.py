"""Reads the streams of a blocking ``XREAD``, at its start and after each write to them."""

from ....errors import WrongType
from ..chunking import element_reads, key_reads
from ..cluster.backend import OPERATIONS_MAX, Backend
from ..cluster.deadline import Deadline
from ..commands.effects import is_truncated
from ..commands.plans import Plan, Results
from ..commands.waits import BlockingRead
from ..resp.replies import NULL_ARRAY, Reply


class StreamRead:
    """The reads of one command."""

    def __init__(self, backend: Backend, command: BlockingRead, deadline: Deadline) -> None:
        self._backend = backend
        self._command = command
        self._deadline = deadline
        self._plans: list[Plan] = []

    async def attempt(self) -> Reply:
        """Return the reply of the command, or the null array if it has to wait."""
        if self._plans:
            return await self._first_with_entries()
        first = Plan(self._command.first.operations, self._first_reply)
        if len(first.operations) > 1:
            return await key_reads.read_collections(self._backend, first, self._deadline)
        return await element_reads.at_once_if_possible(self._backend, first, self._deadline)

    def _first_reply(self, results: Results) -> Reply:
        self._plans = self._command.plans_after(results)
        return self._command.first.reply(results)

    async def _first_with_entries(self) -> Reply:
        """Return the reply for the first stream with new entries. Other types are skipped."""
        for start in range(0, len(self._plans), OPERATIONS_MAX):
            plans = self._plans[start : start + OPERATIONS_MAX]
            operations = [plan.operations[0] for plan in plans]
            results = await self._backend.execute(operations, self._deadline)
            for plan, result in zip(plans, results, strict=True):
                if result.get("error") == WrongType.code:
                    continue
                reply = plan.answer([result])
                if is_truncated([result]):
                    reply = await element_reads.run(self._backend, plan, self._deadline)
                if reply is not NULL_ARRAY:
                    return reply
        return NULL_ARRAY
