"""Clients with sessions: each mutation has a sequence number, and is repeated until it is answered.

Each mutation is in the common history once, however often it was sent. So the checks of the history
notice if it took effect twice. Also, all answers to one number must be equal, and no session may
expire early.
"""

from typing import Any

import msgspec

from ..invariants.model_store import WINDOW
from ..nemesis.process_faults import CLOCK_RATES
from ..verdict.collection_replies import check_read, check_write
from ..world.calls import SimulatedCall
from ..world.scheduler import NORMAL_RATE
from .clients import SimulatedClient, Workload
from .collection_requests import HELD
from .history import OpenRequest, to_json_value
from .requests import LOCK, SESSION_READS, UNTRACKED, SimulatedRequests

GUARDED = "fenced-unnumbered"
"""A key that is written with a fence, without a sequence number."""
UNANSWERED_MAX = 5
"""How many unanswered numbers a client may have before it sends nothing new."""
BATCHES = 0.4
"""The probability of a batch."""
READS = 0.15
"""The probability of a read, if the client uses locks."""
TTLS_MS = (400, 2_000, 20_000)
DEFINITE = frozenset({"conflict", "fenced", "wrong_type", "too_large"})
"""Errors that are results of the operation: a repeated request gets them again."""
TRIES_MAX = 4 * UNANSWERED_MAX
ROUNDED_US = 2_000
"""Clocks and timestamps have whole milliseconds."""
HEADER = frozenset({"ok", "id", "node", "term", "leader", "store_rev", "message"})
"""Fields of an answer that depend on the node, not on the operation."""
DROPPED: dict[str, Any] = {"reply_dropped": True}
"""The fields of an answer that was too large to keep."""
IMPOSSIBLE = frozenset({"stale_seq", "window_full", "bad_request"})
"""Errors that a client with valid numbers above `ack` never gets."""


class _Numbered(msgspec.Struct):
    """A mutation with its sequence number."""

    operation: OpenRequest
    fields: dict[str, Any]
    answer: dict[str, Any] | None = None
    """The first answer; all others must be equal."""
    reply: dict[str, Any] | None = None
    """The first complete reply, as it came."""


class SessionClient(SimulatedClient):
    """A client with a session. It starts at once."""

    def __init__(self, workload: Workload, number: int) -> None:
        cluster = workload.cluster
        super().__init__(workload, f"{cluster.seed}/numbered/{number}", cluster.profile.think_us)
        self._number = cluster.profile.clients + number
        self._requests = SimulatedRequests(self.random)
        self._kinds = cluster.profile.deeds
        self._writes = 0
        self._session = 0
        self._ttl_ms = 0
        self._renewed_us = 0
        """When the last request that renewed the session was sent."""
        self._seq = 0
        self._ack = 0
        self._numbered: dict[tuple[int, int], _Numbered] = {}
        """All mutations by session and number, since late answers must be equal too."""
        self._has_collections = not {"collection", "consumer_group"}.isdisjoint(self._kinds)
        self._collection_reads: list[tuple[dict[str, Any], dict[str, Any]]] = []
        """Requests with their replies."""
        self.think()

    def check_collections(self) -> None:
        """Compare the replies with the model, which must have all committed entries."""
        model = self.cluster.checks.model
        for numbered in self._numbered.values():
            if self._has_collections and numbered.reply is not None:
                check_write(model, numbered.fields, numbered.reply)
        for request, reply in self._collection_reads:
            check_read(model, request, reply)

    def settle_all(self) -> None:
        """Repeat requests until every number of the present session has its answer."""
        cluster = self.cluster
        for _ in range(TRIES_MAX):
            unanswered = self._unanswered()
            if not unanswered:
                return  # Or the session has ended: the outcome stays unknown.
            numbered = self._numbered[self._session, unanswered[0]]
            node = self.random.choice(cluster.names)
            reply = cluster.ask(node, numbered.operation.op, **numbered.fields)
            self._on_numbered(numbered, reply)
            if reply.get("error") == "over_quota":
                return  # It may stay so forever.
            if numbered.answer is None:
                cluster.elect()  # The leader was transferring its leadership.
        raise AssertionError(f"there are no faults, and no answer to {numbered}")

    def _unanswered(self) -> list[int]:
        numbers = range(self._ack + 1, self._seq + 1)
        return [seq for seq in numbers if self._numbered[self._session, seq].answer is None]

    def request(self) -> None:
        """Open, renew or close the session, read, write, or repeat unanswered writes."""
        random = self.random
        unanswered = self._unanswered()
        number = random.random()
        if not self._session:
            self._open()
        elif number < 0.1:
            self._keep_alive()
        elif number < 0.12 and not unanswered:
            self._close()
        elif self._seq and self._draws_invalid():
            self._send_invalid()
        elif "fenced" in self._kinds and random.random() < READS:
            self._read()
        elif self._has_collections and random.random() < READS:
            self._read_collection()
        elif len(unanswered) >= UNANSWERED_MAX or (unanswered and number < 0.6):
            again = [random.choice(unanswered)]
            if random.random() < BATCHES:
                again = unanswered  # parts of it may have been done
            self._send_all([self._numbered[self._session, seq] for seq in again])
        else:
            count = random.randint(2, 4) if random.random() < BATCHES else 1
            self._send_all([self._new() for _ in range(count)])

    def _open(self) -> None:
        ttl_ms = self.random.choice(TTLS_MS)
        sent_us = self.cluster.scheduler.now_us

        def opened(reply: dict[str, Any]) -> None:
            if reply["ok"] and not self._session:
                self._session, self._ttl_ms = reply["session"], ttl_ms
                self._renewed_us = sent_us
                self._seq = self._ack = 0

        self._send("session_open", {"ttl_ms": ttl_ms}, opened)

    def _keep_alive(self) -> None:
        session = self._session
        sent_us = self.cluster.scheduler.now_us

        def renewed(reply: dict[str, Any]) -> None:
            if session == self._session and reply["ok"]:
                self._renewed_us = max(self._renewed_us, sent_us)
            elif session == self._session:
                self._check_end(reply)

        self._send("session_keepalive", {"session": session}, renewed)

    def _close(self) -> None:
        # Whatever the answer is, the session is not used any more.
        session, self._session = self._session, 0
        self._seq = self._ack = 0
        self._send("session_close", {"session": session}, lambda _reply: None)

    def _new_value(self) -> str:
        return f"{self._number}.{self._writes}.{self.random.randrange(1000)}"

    def _new(self) -> _Numbered:
        self._writes += 1
        op, request = self._requests.in_session(self.random.choice(self._kinds), self._new_value)
        self._seq += 1
        is_tracked = not _is_untracked(request)
        operation = self.workload.invoke(self._number, "", op, request, is_tracked=is_tracked)
        numbered = _Numbered(operation, {**request, "session": self._session, "seq": self._seq})
        self._numbered[self._session, self._seq] = numbered
        return numbered

    def _read(self) -> None:
        """Read a key that only clients with sessions write."""
        request = {"key": self.random.choice(SESSION_READS)}
        operation = self.workload.invoke(self._number, "", "get", request)

        def answered(reply: dict[str, Any]) -> None:
            self.workload.settle(operation, reply)
            self._requests.learn("get", request, reply)

        operation.node = self._send("get", request, answered)

    def _read_collection(self) -> None:
        has_groups = "consumer_group" in self._kinds
        requests = self._requests.groups if has_groups else self._requests.collections
        request = requests.read()

        def answered(reply: dict[str, Any]) -> None:
            requests.learn(request, reply)
            if reply["ok"] or reply["error"] == "wrong_type":
                self._collection_reads.append((request, reply))

        self._send("collection_read", request, answered)

    def _draws_invalid(self) -> bool:
        share = self.cluster.profile.invalid_seqs
        return share > 0 and self.random.random() * 1_000 < share

    def _send_invalid(self) -> None:
        """Send an invalid number: it must be refused, without effect."""
        random = self.random
        session = self._session
        if self._requests.lock_rev and random.random() < 0.5:
            # Without a number, the outcome may stay unknown.
            fence = {"key": LOCK, "create_rev": self._requests.lock_rev}
            guarded: dict[str, Any] = {"key": GUARDED, "value": "rude", "fence": fence}
            self._send("set", guarded, lambda _reply: None)
            return
        answered = [
            seq
            for seq in range(max(1, self._ack - 1), self._seq + 1)
            if self._numbered[session, seq].answer is not None
        ]
        fields: dict[str, Any] = {"session": session, "key": UNTRACKED[0], "value": "rude"}
        if not answered or random.random() < 0.3:
            seq = self._ack + WINDOW + random.randint(1, 9)
            ack = self._ack
        else:
            seq = random.choice(answered)
            ack = min(self._ack, seq - random.randrange(2))
            fields["key"] = self._numbered[session, seq].fields.get("key", UNTRACKED[0])

        def refused(reply: dict[str, Any]) -> None:
            assert not reply["ok"], f"what is asked for under `seq` {seq} is refused: {reply}"

        self._send("set", {**fields, "seq": seq, "ack": ack}, refused)

    def _send_all(self, mutations: list[_Numbered]) -> None:
        """Send one mutation, or a batch in which each has its own number."""
        # Some can't be part of a batch. The others then stay unanswered and follow later.
        alone = [
            mutation
            for mutation in mutations
            if mutation.operation.op in {"txn", "group", "claim_job"}
        ]
        if alone or len(mutations) == 1:
            numbered = (alone or mutations)[0]
            numbered.operation.node = self._send(
                numbered.operation.op,
                {**numbered.fields, "ack": self._ack},
                lambda reply: self._on_numbered(numbered, reply),
            )
            return
        whole = {"session": self._session, "ack": self._ack}
        ops = [
            {
                "op": mutation.operation.op,
                **{k: v for k, v in mutation.fields.items() if k not in whole},
            }
            for mutation in mutations
        ]

        def answered(reply: dict[str, Any]) -> None:
            results = reply.get("results") or [reply] * len(mutations)
            for mutation, result in zip(mutations, results, strict=True):
                self._on_numbered(mutation, result)

        node = self._send("batch", {"ops": ops, **whole}, answered)
        for mutation in mutations:
            mutation.operation.node = node

    def _send(self, op: str, fields: dict[str, Any], on_reply: Any) -> str:
        """Send a request to some node; return its name. Late answers count too."""
        random = self.random
        node = random.choice(self.cluster.names)
        timeout_ms = random.choice((50, 200, 1_000))

        def answered(call: SimulatedCall) -> None:
            self.cluster.record.counts[f"{op} numbered {call.outcome}"] += 1
            on_reply(call.reply)

        request = {"timeout_ms": timeout_ms, **fields}
        json = random.random() < 0.2 and not self._has_collections  # Elements are base64 there.
        self.send(node, op, request, answered, timeout_ms=timeout_ms, json=json)
        return node

    def _on_numbered(self, numbered: _Numbered, reply: dict[str, Any]) -> None:
        error = reply.get("error")
        session, seq = numbered.fields["session"], numbered.fields["seq"]
        if reply["ok"] or error in DEFINITE:
            self._settle(numbered, reply)
        elif session == self._session and error == "session_expired":
            self._check_end(reply)
        elif session == self._session and seq > self._ack:
            assert error not in IMPOSSIBLE, f"{numbered.fields} has no answer yet: {reply}"

    def _settle(self, numbered: _Numbered, reply: dict[str, Any]) -> None:
        operation = numbered.operation
        answer = {name: to_json_value(reply[name]) for name in sorted(reply) if name not in HEADER}
        if reply.get("reply_dropped") or reply.get("value_omitted"):
            assert operation.op != "collection", f"a result with elements is lost: {numbered}"
            numbered.answer = numbered.answer or DROPPED  # Its result is no longer kept.
        elif numbered.answer is not None and numbered.answer is not DROPPED:
            assert answer == numbered.answer, f"two answers to one number: {numbered}, {reply}"
            return
        else:
            numbered.answer, numbered.reply = answer, reply
            self.workload.settle(operation, reply)
            self._requests.learn(operation.op, operation.fields, reply)
        if numbered.fields["session"] == self._session:
            # Advance `ack` over all answered numbers.
            self._ack = min(self._unanswered(), default=self._seq + 1) - 1

    def _check_end(self, reply: dict[str, Any]) -> None:
        """Record the session's end, and check that it didn't expire early by the fastest clock."""
        if reply.get("error") != "session_expired":
            return
        profile = self.cluster.profile
        rates = (*profile.clock_rates, *(CLOCK_RATES if "clock_rate" in profile.faults else ()))
        passed_us = self.cluster.scheduler.now_us - self._renewed_us
        # A clock jump advances cluster time by at most one election timeout.
        jumps = self.cluster.record.faults["clock_jump"]
        jumped_us = jumps * profile.election_ticks_min * profile.tick_ms * 1_000
        most_us = passed_us * max(rates) // NORMAL_RATE + jumped_us
        is_late = most_us + ROUNDED_US >= self._ttl_ms * 1_000
        assert is_late, f"a session of {self._ttl_ms} ms expired {passed_us} us after its renewal"
        self._session = self._seq = self._ack = 0


def _is_untracked(request: dict[str, Any]) -> bool:
    """Return whether an operation uses keys without a history."""
    if first := request.get("key") or request.get("prefix"):
        return str(first).startswith(("loose-", HELD))
    return _is_untracked((request.get("do") or request["then"])[0])
