"""The keys of simulated clients, and the kinds of requests that only the simulator checks."""

from collections.abc import Callable, Sequence
from random import Random
from typing import Any, Final

from ...generator import Fields, Request, RequestGenerator
from .collection_requests import COLLECTIONS, CollectionRequests
from .group_requests import STREAMS, GroupRequests
from .jobs import JobRequests

REGISTERS = tuple(f"register-{number}" for number in range(3))
"""Keys with sets and gets, with and without conditions. Every value is new."""
COUNTERS = tuple(f"counter-{number}" for number in range(2))
"""Keys with increments and gets."""
MIXED = tuple(f"mixed-{number}" for number in range(3))
"""Keys with all operations."""
TALLIES = tuple(f"tally-{number}" for number in range(2))
"""Keys with increments in batches."""
HUGE = "tally-huge"
"""A key whose increments sometimes overflow."""
KEYS = (*REGISTERS, *COUNTERS, *MIXED, *TALLIES, HUGE)
PREFIXES = ("register-", "mixed-", "counter-", "tally-")
EXPIRING = tuple(f"fleeting-{number}" for number in range(2))
"""Keys with a TTL."""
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

PLAIN_KEYS: Final = {
    "set": (*REGISTERS, MIXED[0]),
    "get": KEYS,
    "incr": COUNTERS,
    "cas": (*REGISTERS, *MIXED),
    "cas_value": MIXED,
    "delete": MIXED,
    "batch": (),
    "ttl": EXPIRING,
    "range": PREFIXES,
    "local_get": KEYS,
    "range_at_rev": PREFIXES,
    "incr_overflow": (),
}
"""The kinds of requests of clients without a session, with the keys that are drawn for them."""
_DELETIONS: Final[tuple[Fields, ...]] = (
    {},
    {"flush": True},
    {"flush": True, "keep_bound": True},
    {"flush": True, "keep_recipes": True},
)
"""The options of a ``delete_range``."""
SESSION_KEYS: Final = {
    "incr": COUNTERS,
    "set": REGISTERS,
    "cas": REGISTERS,
    "create": MIXED,
    "delete": MIXED,
    "bind": BOUND,
    "lock": (LOCK,),
    "fenced": FENCED,
    "ttl": WITH_TTL,
    "incr_ttl": (COUNTED_WITH_TTL,),
    "txn": MIXED,
    "delete_range": MIXED,
    "untracked": UNTRACKED,
    "edit": UNTRACKED,
    "job": (),
    "collection": COLLECTIONS,
    "consumer_group": STREAMS,
}
"""The same for clients with a session."""
SESSION_READS = (*BOUND, LOCK, LOCK, LOCK, *FENCED, *WITH_TTL, COUNTED_WITH_TTL)
"""The keys that these clients read."""
TTLS_MS = (50, 200, 400)
UNTRACKED_TTLS_MS = (30, 200, 1_000, 100_000)
BATCH_MAX = 5
LONG_BYTES = 150
STEPS_MAX = 4
_UNIX_TIMES_MS = (1, 2, 2**63 - 1)


class SimulatedRequests(RequestGenerator):
    """Draws the requests of one simulated client."""

    def __init__(self, random: Random) -> None:
        super().__init__(random, mixed=MIXED, tally=TALLIES[0], lock=LOCK, ttls_ms=TTLS_MS)
        self._newest_rev = 0
        """The newest revision in a reply to this client."""
        self._values: dict[str, Any] = {}
        """The value that this client last saw under each key."""
        self._created: dict[str, int] = {}
        """The revision at which this client created each key."""
        self._jobs = JobRequests(random)
        self.collections = CollectionRequests(random)
        self.groups = GroupRequests(random)

    def without_session(self, kind: str, new_value: Callable[[], str]) -> Request:
        """Return a request of a kind in ``PLAIN_KEYS``."""
        random = self.random
        keys = PLAIN_KEYS[kind]
        key = random.choice(keys) if keys else ""
        match kind:
            case "cas_value":
                request = {"key": key, "value": new_value()}
                known = self._values.get(key, "never")
                return "set", request if known is None else {**request, "if_value": known}
            case "delete" if random.random() < 0.3:
                return kind, {"key": key, "if_mod_rev": self.revisions.get(key, 0)}
            case "batch":
                return kind, {"ops": self._batch(new_value)}
            case "ttl":
                return self._with_ttl(key, new_value)
            case "range":
                local = {} if random.random() < 0.8 else {"read": "local"}
                return kind, {"prefix": key, **local}
            case "range_at_rev":
                at_rev = max(1, self._newest_rev - random.randint(0, 8))
                return "range", {"prefix": key, "at_rev": at_rev}
            case "incr_overflow":
                by = random.choice((2**62, -(2**62), 2**63 - 1, -(2**63), 5))
                return "incr", {"key": HUGE, "by": by}
            case "local_get":
                return "get", {"key": key, "read": "local"}
            case _:
                return self.draw(kind, key, new_value)

    def in_session(self, kind: str, new_value: Callable[[], str]) -> Request:
        """Return a write of a kind in ``SESSION_KEYS``."""
        random = self.random
        if kind == "untracked":
            return self._untracked()
        if kind == "edit":
            return draw_edit(random, UNTRACKED, self._untracked_write)
        if kind == "job":
            return self._jobs.draw(new_value())
        if kind == "collection":
            return self.collections.write(new_value(), self._on_whole_collection)
        if kind == "consumer_group":
            return self.groups.write(self._on_whole_stream)
        if kind == "fenced" and not self.lock_rev:
            kind = "lock"
        key = random.choice(SESSION_KEYS[kind])
        value = new_value()
        if kind == "delete_range":
            key = random.choice((key, "mixed-"))
        op, request = self.draw(kind, key, lambda: value)
        if key == "mixed-":
            request["flush"] = True
        if kind == "ttl":
            request["sliding"] = random.random() < 0.5
        return op, request

    def learn(self, op: str, request: Fields, reply: Fields) -> None:
        """Also remember values and the revisions of creation."""
        super().learn(op, request, reply)
        self.collections.learn(request, reply)
        self.groups.learn(request, reply)
        if op == "claim_job":
            self._jobs.learn(reply)
        self._newest_rev = max(self._newest_rev, reply.get("store_rev", 0))
        if "mod_rev" in reply:
            key = request.get("key", "")
            value = reply.get("value", request.get("value"))
            self._values[key] = value.decode() if isinstance(value, bytes) else value
            if reply.get("created"):
                self._created[key] = reply["mod_rev"]

    def _batch(self, new_value: Callable[[], str]) -> list[Fields]:
        random = self.random
        operations = []
        for number in range(random.randint(1, BATCH_MAX)):
            op = random.choice(("set", "get", "incr", "delete"))
            operation = {"op": op, "key": random.choice(TALLIES if op == "incr" else MIXED)}
            if op == "set":
                operation["value"] = f"{new_value()}.{number}"
            operations.append(operation)
        return operations

    def _with_ttl(self, key: str, new_value: Callable[[], str]) -> Request:
        op = self.random.choice(("set", "set", "get", "get", "expire"))
        if op == "set":
            ttl_ms = self.random.choice((1, 50, 400))
            return op, {"key": key, "value": new_value(), "ttl_ms": ttl_ms}
        if op == "expire":
            return op, {"key": key, "ttl_ms": self.random.choice((5, 300, None))}
        return op, {"key": key}

    # Any operation on untracked keys

    def _untracked(self) -> Request:
        random = self.random
        number = random.random()
        if number < 0.15:
            return "txn", self._untracked_txn()
        if number < 0.2:
            prefix = random.choice(("loose-", random.choice(UNTRACKED)))
            return "delete_range", {"prefix": prefix, **_DELETIONS[int(number * 1_000) % 4]}
        op, request = self._untracked_write()
        if op == "set" and random.random() < 0.4:
            request["bind"] = True
        if random.random() < 0.3:
            key = random.choice(UNTRACKED)
            request["fence"] = {"key": key, "create_rev": self._created.get(key, 1)}
        return op, request

    def _on_whole_collection(self) -> Request:
        """Return a write that is meant for any key, or for a string."""
        random = self.random
        number = random.random()
        if number < 0.15:
            return "delete_range", {"prefix": "loose-list", **random.choice(_DELETIONS)}
        return _edit(random, COLLECTIONS) if number < 0.7 else self._untracked_write(COLLECTIONS)

    def _on_whole_stream(self) -> Request:
        """Return a write that is meant for any key. It usually copies or renames a stream."""
        random = self.random
        if random.random() < 0.3:
            return _edit(random, STREAMS)
        key, target = random.sample(STREAMS, 2)
        return "copy", {"key": key, "target": target, "move": random.random() < 0.3}

    def _untracked_write(self, keys: Sequence[str] = UNTRACKED) -> Request:
        """Return a write to one key."""
        random = self.random
        key = self.random.choice(keys)
        op = random.choice(("set", "set", "set", "incr", "incr", "delete", "expire"))
        request: Fields = {"key": key}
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
                request["if_mod_rev"] = self.revisions.get(key, 0)
            if random.random() < 0.3:
                request["prev"] = True
        return op, request

    def _untracked_txn(self) -> Fields:
        random = self.random
        key = self.random.choice(UNTRACKED)
        compares = (
            {"key": key, "field": "mod_rev", "cmp": "=", "to": self.revisions.get(key, 0)},
            {"key": key, "field": "create_rev", "cmp": "<", "to": self._created.get(key, 0) + 1},
            {"key": key, "field": "key_version", "cmp": ">", "to": random.randrange(3)},
            {"key": key, "field": "exists", "cmp": "!=", "to": random.random() < 0.5},
        )
        return {
            "compare": random.sample(compares, random.randrange(3)),
            "then": self._untracked_steps(),
            "else": self._untracked_steps(),
        }

    def _untracked_steps(self) -> list[Fields]:
        steps = []
        for _ in range(self.random.randint(1, STEPS_MAX)):
            op, request = self._untracked_write()
            if op == "set" and request.get("sliding"):
                request["prev"] = True
            steps.append({"op": op, **request})
        return steps


def draw_edit(random: Random, keys: Sequence[str], other: Callable[[], Request]) -> Request:
    """Return a write to ``keys``; ``other`` draws writes of other kinds."""
    number = random.random()
    if number < 0.3:
        return "group", _group(random, keys, other, depth=2)
    if number < 0.45:
        return "mark", {"key": random.choice(keys)}
    if number < 0.55:
        return "txn", {"then": [_step(_edit(random, keys)), _step(other())]}
    return _edit(random, keys)


def _edit(random: Random, keys: Sequence[str]) -> Request:
    """Numbers stay exact in any floating-point type, because no digit is ever appended."""
    op, required, optional = random.choice(
        (
            ("set", {"value": "7", "keep_ttl": True}, {}),
            ("incr", {"strict": True}, {}),
            ("incr_float", {"by": random.choice(("0.5", "-1.25", "#"))}, {}),
            (
                "append",
                {"value": random.choice(("", "#"))},
                {"offset": random.choice((0, 99, 2**40))},
            ),
            ("copy", {"target": random.choice(keys)}, {"move": True, "replace": False}),
            (
                "set_deadline",
                {"ttl_ms": random.choice((-1, 30, 200, 100_000))},
                {
                    "unix_ms": random.choice(_UNIX_TIMES_MS),
                    "if_ttl": random.random() < 0.5,
                    "only": random.choice(("later", "earlier")),
                },
            ),
        )
    )
    chosen = {name: value for name, value in optional.items() if random.random() < 0.4}
    return op, {"key": random.choice(keys), **required, **chosen}


def _group(random: Random, keys: Sequence[str], other: Callable[[], Request], depth: int) -> Fields:
    key = random.choice(keys)
    steps = [_edit(random, keys), other()]
    steps += random.sample([(op, {"key": key}) for op in ("get", "stat", "mark")], 2)
    if depth > 1:
        steps.append(("group", _group(random, keys, other, depth - 1)))
    random.shuffle(steps)
    field = random.choice(("mark", "deadline_ms", "mod_rev", "count"))
    compare = {"key": key, "field": field, "cmp": random.choice(("=", ">")), "to": 0}
    if field == "count":
        compare |= {"end": max(keys) + "~", "cmp": random.choice("=<"), "to": random.randrange(4)}
        compare |= random.choice(({}, {"max_create_rev": random.randrange(200)}))
    return {"compare": [compare] * random.randrange(2), "do": list(map(_step, steps))}


def _step(request: Request) -> Fields:
    return {"op": request[0], **request[1]}
