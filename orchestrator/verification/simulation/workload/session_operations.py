"""Draws the operations of a client with a session.

A client that takes a lock uses it as a fence for its writes until it learns that another client has
the lock. So it also writes after it has lost the lock, when the fence must refuse the write.
"""

from random import Random
from typing import Any

from .clients import COUNTERS, MIXED, REGISTERS, TALLIES

LOCK = "lock-0"
"""A key that is bound to a session, and created by clients that find none."""
BOUND = ("bound-0", "bound-1")
"""Keys that are bound to sessions."""
FENCED = ("fenced-0", "fenced-1")
"""Keys that are only written with a fence, by clients that have or had a lock."""
WITH_TTL = ("passing-0", "passing-1")
"""Keys that always have a TTL; some are sliding."""
COUNTED_WITH_TTL = "ebbing-0"
"""A key with increments, and with a TTL from the first one on."""
UNTRACKED = tuple(f"loose-{number}" for number in range(6))
"""Keys with any operation and without a history: only the model store checks them."""
KEYS_OF = {
    "incr": COUNTERS,
    "set": REGISTERS,
    "cas": REGISTERS,
    "create": MIXED,
    "delete": MIXED,
    "bind": BOUND,
    "lock": (LOCK,),
    "fenced": FENCED,
    "passing": WITH_TTL,
    "ebb": (COUNTED_WITH_TTL,),
    "txn": MIXED,
    "delete_range": MIXED,
    "loose": UNTRACKED,
}
"""The keys of each operation."""
READ = (*BOUND, LOCK, LOCK, LOCK, *FENCED, *WITH_TTL, COUNTED_WITH_TTL)
READS = 0.15
TTLS_MS = (50, 200, 400)
UNTRACKED_TTLS_MS = (30, 200, 1_000, 100_000)
FORGET = 0.3
"""The probability that a client stops writing after its fence was refused."""
ADOPT = 0.6
"""The probability that a client uses another client's lock as its fence."""
RELEASE = 0.4
"""The probability that a client releases its lock, and continues to use it."""
LONG_BYTES = 150
STEPS_MAX = 4


class SessionOperations:
    """Draws the operations of one client.

    Args:
        random: the random stream.
        number: the client's number, for its values.
        kinds: the kinds of operations, repeated by frequency.
    """

    def __init__(self, random: Random, number: int, kinds: tuple[str, ...]) -> None:
        self._kinds = kinds
        self._random = random
        self._number = number
        self._count = 0
        self._revisions: dict[str, int] = {}
        """The revision at which this client last saw each key."""
        self._created: dict[str, int] = {}
        """The revision at which this client created each untracked key."""
        self.lock_rev = 0
        """The lock's revision of creation, used as a fence; 0: none."""

    def next(self) -> tuple[str, dict[str, Any]]:
        """Return the next operation and the fields of its request."""
        random = self._random
        self._count += 1
        kind = random.choice(self._kinds)
        if kind == "fenced" and not self.lock_rev:
            kind = "lock"
        if kind == "loose":
            return self._untracked()
        key = random.choice(KEYS_OF[kind])
        value = f"{self._number}.{self._count}.{random.randrange(1000)}"
        if kind == "txn":
            return kind, self._txn(key, value)
        if kind == "delete_range":
            return kind, {"prefix": random.choice((key, "mixed-"))}
        if kind == "ebb":
            return "incr", {"key": key, "ttl_ms": random.choice(TTLS_MS)}
        if kind in {"incr", "delete"}:
            return kind, {"key": key}
        if kind == "lock" and self.lock_rev and random.random() < RELEASE:
            return "delete", {"key": key}
        if kind == "passing":
            ttl_ms, sliding = random.choice(TTLS_MS), random.random() < 0.5
            return "set", {"key": key, "value": value, "ttl_ms": ttl_ms, "sliding": sliding}
        more: dict[str, dict[str, Any]] = {
            "lock": {"if_mod_rev": 0, "bind": True},
            "fenced": {"fence": {"key": LOCK, "create_rev": self.lock_rev}},
            "bind": {"bind": True},
            "cas": {"if_mod_rev": self._revisions.get(key, 0)},
            "create": {"if_mod_rev": 0},
        }
        return "set", {"key": key, "value": value, **more.get(kind, {})}

    def _txn(self, key: str, value: str) -> dict[str, Any]:
        """Return a transaction on two keys and a counter, with a condition."""
        random, known = self._random, self._revisions.get(key, 0)
        other = random.choice([one for one in MIXED if one != key])
        compares = (
            {"key": key, "field": "mod_rev", "cmp": "=", "to": known},
            {"key": other, "field": "exists", "cmp": "=", "to": random.random() < 0.5},
            {"key": other, "field": "mod_rev", "cmp": "<", "to": known + 1},
        )
        then = [
            {"op": "set", "key": key, "value": value},
            {"op": "incr", "key": TALLIES[0]},
            {"op": "get", "key": key},
            {"op": "get", "key": other},
            {"op": random.choice(("delete", "get")), "key": other},
        ]
        if random.random() < 0.1:
            then.append({"op": "incr", "key": key})  # No number: all of it fails.
        return {
            "compare": random.sample(compares, random.randrange(3)),
            "then": then,
            "else": [{"op": "get", "key": other}, {"op": "get", "key": key}],
        }

    def draws_read(self) -> bool:
        """Draw whether to read a key that only clients with sessions write."""
        return "fenced" in self._kinds and self._random.random() < READS

    def read(self) -> dict[str, Any]:
        """Return the fields of a linearizable read."""
        return {"key": self._random.choice(READ)}

    def learn(self, key: str, op: str, reply: dict[str, Any]) -> None:
        """Record an answer."""
        if "mod_rev" in reply:
            self._revisions[key] = int(reply["mod_rev"])
            if reply.get("created"):
                self._created[key] = int(reply["mod_rev"])
        if key == LOCK and op == "set" and reply["ok"]:
            self.lock_rev = int(reply["mod_rev"])
        elif key == LOCK and op == "get" and reply["ok"] and self._random.random() < ADOPT:
            self.lock_rev = int(reply["create_rev"])
        elif reply.get("error") == "fenced" and self._random.random() < FORGET:
            self.lock_rev = 0

    # Any operation on untracked keys

    def _untracked(self) -> tuple[str, dict[str, Any]]:
        random = self._random
        number = random.random()
        if number < 0.15:
            return "txn", self._untracked_txn()
        if number < 0.2:
            return "delete_range", {"prefix": random.choice(("loose-", random.choice(UNTRACKED)))}
        op, request = self._untracked_write()
        if op == "set" and random.random() < 0.4:
            request["bind"] = True
        if random.random() < 0.3:
            key = random.choice(UNTRACKED)
            request["fence"] = {"key": key, "create_rev": self._created.get(key, 1)}
        return op, request

    def _untracked_write(self) -> tuple[str, dict[str, Any]]:
        """Return a write to one key."""
        random, key = self._random, self._random.choice(UNTRACKED)
        op = random.choice(("set", "set", "set", "incr", "incr", "delete", "expire"))
        request: dict[str, Any] = {"key": key}
        if op == "expire":
            return op, {**request, "ttl_ms": random.choice((*UNTRACKED_TTLS_MS, None))}
        if op == "set":
            request["value"] = str(random.randrange(10)) + random.choice(("", "", "." * LONG_BYTES))
        if op in {"set", "incr"} and random.random() < 0.5:
            request["ttl_ms"] = random.choice(UNTRACKED_TTLS_MS)
            if op == "set":
                request["sliding"] = random.random() < 0.5
        if op in {"set", "delete"}:
            if random.random() < 0.3:
                request["if_mod_rev"] = self._revisions.get(key, 0)
            if random.random() < 0.3:
                request["prev"] = True
        return op, request

    def _untracked_txn(self) -> dict[str, Any]:
        random, key = self._random, self._random.choice(UNTRACKED)
        compares = (
            {"key": key, "field": "mod_rev", "cmp": "=", "to": self._revisions.get(key, 0)},
            {"key": key, "field": "create_rev", "cmp": "<", "to": self._created.get(key, 0) + 1},
            {"key": key, "field": "key_version", "cmp": ">", "to": random.randrange(3)},
            {"key": key, "field": "exists", "cmp": "!=", "to": random.random() < 0.5},
        )
        return {
            "compare": random.sample(compares, random.randrange(3)),
            "then": self._untracked_steps(),
            "else": self._untracked_steps(),
        }

    def _untracked_steps(self) -> list[dict[str, Any]]:
        steps = []
        for _ in range(self._random.randint(1, STEPS_MAX)):
            op, request = self._untracked_write()
            if op == "set" and request.get("sliding"):
                request["prev"] = True
            steps.append({"op": op, **request})
        return steps
