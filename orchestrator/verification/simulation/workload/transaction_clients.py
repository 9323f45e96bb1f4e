"""Clients that run large transactions as a Redis gateway does, and write between them.

A transaction writes or only reads, and is committed, aborted or abandoned. Each step is
retried at any node until it has a result.
"""

from collections.abc import Generator, Mapping
from typing import Final, TypeAlias

from ...generator import Fields
from ..verdict.large_transactions import Attempt, Read
from ..world.calls import SimulatedCall
from .clients import SimulatedClient, Workload
from .transaction_requests import DATABASES, TransactionRequests

THINK_US: Final = (0, 8_000)
TIMEOUT_MS: Final = 100
SESSION_TTL_MS: Final = 2_000
STEPS_MAX: Final = 6
COMMITTED: Final = "large transactions committed"
"""The counter of the commits that were acknowledged."""

_FINAL_ERRORS: Final = frozenset({"conflict", "results_full", "over_quota", "session_expired"})
_NO_REPLY: Final[Fields] = {"ok": False, "error": "timeout"}

_Steps: TypeAlias = Generator[Fields, Fields, None]
"""Yields requests, and receives their replies."""


class TransactionClient(SimulatedClient):
    """A client with one transaction at a time. It starts at once."""

    def __init__(self, workload: Workload, number: int) -> None:
        super().__init__(workload, f"{workload.cluster.seed}/transactions/{number}", THINK_US)
        self.attempts: list[Attempt] = []
        """The transactions that have begun, with their replies."""
        self._requests = TransactionRequests(self.random)
        self._transaction = number * 1_000_000
        self._session = self._seq = 0
        self._steps = self._run()
        self._next = next(self._steps)
        self.think()

    def request(self) -> None:
        """Send the next request to any node."""
        fields = {**self._next, "timeout_ms": TIMEOUT_MS}
        op = fields.pop("op")

        def count(call: SimulatedCall) -> None:
            name = fields.get("step", "other request")
            self.cluster.record.counts[f"{name} of transactions {call.outcome}"] += 1

        self.send(
            self.random.choice(self.cluster.names),
            op,
            fields,
            count,
            on_in_time=lambda call: self._continue(call.reply),
            on_timeout=lambda: self._continue(_NO_REPLY),
            timeout_ms=TIMEOUT_MS,
        )

    def _continue(self, reply: Fields) -> None:
        assert reply.get("error") != "bad_request", f"{self._next} is valid: {reply}"
        self._next = self._steps.send(reply)

    def _run(self) -> _Steps:
        while True:
            choice = self.random.random()
            if not self._session:
                opened = yield {"op": "session_open", "ttl_ms": SESSION_TTL_MS}
                self._session, self._seq = opened["session"] if opened["ok"] else 0, 0
            elif choice < 0.08:  # This requeues its unacknowledged pops, also during a lock.
                yield {"op": "session_close", "session": self._session}
                self._session = 0
            elif choice < 0.55:
                yield self._numbered(self._requests.outside())
            else:
                yield from self._run_transaction(writes=choice < 0.88)

    def _run_transaction(self, *, writes: bool) -> _Steps:
        random = self.random
        self._transaction += 1
        databases = random.sample(DATABASES, random.choice((1, 1, 1, 2)))
        begin = self._step("begin") | {"databases": databases, "read_only": not writes}
        if not (yield from self._retried(self._numbered(begin))).get("succeeded"):
            return
        attempt = Attempt(self._transaction)
        self.attempts.append(attempt)
        may_commit = writes
        for _ in range(random.randint(1, STEPS_MAX)):
            if not (yield from self._work(attempt, databases, writes=writes))["ok"]:
                may_commit = False
                break
        ending = random.random()
        if may_commit and ending < 0.85:
            yield from self._commit(attempt)
        if self._session and not attempt.is_committed and ending < 0.95:
            yield self._numbered(self._step("abort"))

    def _work(
        self, attempt: Attempt, databases: list[int], *, writes: bool
    ) -> Generator[Fields, Fields, Fields]:
        """Renew the transaction, reserve memory, stage a chunk, or read; return the reply."""
        choice = self.random.random()
        if choice < 0.15:
            step = "renew" if choice < 0.07 else "reserve"
            return (yield from self._retried(self._numbered(self._step(step))))
        if writes and choice < 0.7:
            chunk = self._numbered(self._step("execute") | {"do": self._requests.chunk(databases)})
            if (reply := (yield from self._retried(chunk)))["ok"]:
                attempt.chunks.append((chunk, reply))
        else:
            reads = self._requests.read(databases)
            if (reply := (yield from self._retried(self._step("execute") | {"do": reads})))["ok"]:
                attempt.reads.append(Read(len(attempt.chunks), reads, reply["results"]))
        return reply

    def _commit(self, attempt: Attempt) -> _Steps:
        attempt.is_committed = None
        reply = yield from self._retried(self._numbered(self._step("commit")))
        if reply["ok"] or reply["error"] == "conflict":
            attempt.is_committed = reply["ok"]
            self.cluster.record.counts[COMMITTED] += reply["ok"]

    def _retried(self, request: Fields) -> Generator[Fields, Fields, Fields]:
        """Send a request until it has a final reply. Some replies are ignored, as if lost."""
        while True:
            reply = yield request
            is_final = reply["ok"] or reply["error"] in _FINAL_ERRORS
            if is_final and self.random.random() < 0.9:
                if reply.get("error") == "session_expired":
                    self._session = 0
                return reply

    def _step(self, step: str) -> Fields:
        return {"op": "redis_transaction", "step": step, "transaction": self._transaction}

    def _numbered(self, request: Mapping[str, object]) -> Fields:
        self._seq += 1
        return {**request, "session": self._session, "seq": self._seq, "ack": self._seq - 1}
