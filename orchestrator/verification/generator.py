"""Draws the requests of a client, for chaos runs and for the simulator.

Requests and replies have the fields of the protocol. The caller chooses the kind of each request
and its key, and sends it. :func:`arguments_of` converts a request for the history.

A client that takes a lock uses it as a fence for its writes until it learns that another client has
the lock. So it also writes after it has lost the lock, when the fence must refuse the write.
"""

from collections.abc import Callable, Mapping, Sequence
from random import Random
from typing import Any, TypeAlias

from .checker.history import Arguments, Compare, Fence, Part

Fields: TypeAlias = dict[str, Any]
Request: TypeAlias = tuple[str, Fields]
"""An operation and its fields."""

FORGET = 0.3
"""The probability that a client stops writing after its fence was refused."""
ADOPT = 0.6
"""The probability that a client uses another client's lock as its fence."""
RELEASE = 0.4
"""The probability that a client releases its lock, and continues to use it."""
_SAME_NAMES = (
    *("value", "by", "if_mod_rev", "if_value", "sliding", "prefix"),
    *("offset", "target", "move", "replace", "if_ttl", "only", "max_attempts"),
)
"""The fields that a history has as they are in a request."""


class RequestGenerator:
    """Draws the requests of one client, and remembers what the replies have shown.

    Args:
        random: the random stream.
        mixed: the keys that transactions may read and delete.
        tally: the key that transactions increment.
        lock: the key of the lock.
        ttls_ms: the TTLs to choose from.
    """

    def __init__(
        self, random: Random, *, mixed: Sequence[str], tally: str, lock: str, ttls_ms: Sequence[int]
    ) -> None:
        self.random = random
        self.mixed = mixed
        self.tally = tally
        self.lock = lock
        self._ttls_ms = ttls_ms
        self.revisions: dict[str, int] = {}
        """The revision at which this client last saw each key."""
        self.lock_rev = 0
        """The lock's revision of creation, used as a fence; 0: none."""

    def draw(self, kind: str, key: str, new_value: Callable[[], str]) -> Request:
        """Return a request of this kind; for ``delete_range``, ``key`` is the prefix."""
        if kind in {"get", "incr", "delete"}:
            return kind, {"key": key}
        if kind == "incr_ttl":
            return "incr", {"key": key, "ttl_ms": self.random.choice(self._ttls_ms)}
        if kind == "expire":
            return kind, {"key": key, "ttl_ms": self.random.choice((None, *self._ttls_ms))}
        if kind == "delete_range":
            return kind, {"prefix": key}
        if kind == "txn":
            return kind, self._txn(key, new_value())
        if kind == "lock" and self.lock_rev and self.random.random() < RELEASE:
            return "delete", {"key": key}
        return "set", {"key": key, "value": new_value(), **self._options_of_set(kind, key)}

    def learn(self, op: str, request: Fields, reply: Fields) -> None:
        """Remember the reply to a request."""
        key = request.get("key", "")
        if "mod_rev" in reply:
            self.revisions[key] = reply["mod_rev"]
        if key == self.lock and op == "set" and reply["ok"]:
            self.lock_rev = reply["mod_rev"]
        elif key == self.lock and op == "get" and reply["ok"] and self.random.random() < ADOPT:
            self.lock_rev = reply["create_rev"]
        elif reply.get("error") == "fenced" and self.random.random() < FORGET:
            self.lock_rev = 0

    def _options_of_set(self, kind: str, key: str) -> Fields:
        if kind in {"ttl", "sliding"}:
            return {"ttl_ms": self.random.choice(self._ttls_ms), "sliding": kind == "sliding"}
        options: dict[str, Fields] = {
            "set": {},
            "cas": {"if_mod_rev": self.revisions.get(key, 0)},
            "create": {"if_mod_rev": 0},
            "bind": {"bind": True},
            "lock": {"if_mod_rev": 0, "bind": True},
            "fenced": {"fence": {"key": self.lock, "create_rev": self.lock_rev}},
        }
        return options[kind]

    def _txn(self, key: str, value: str) -> Fields:
        """Return a transaction on two keys and a counter, with a condition."""
        random = self.random
        known = self.revisions.get(key, 0)
        other = random.choice([candidate for candidate in self.mixed if candidate != key] or [key])
        compares = (
            {"key": key, "field": "mod_rev", "cmp": "=", "to": known},
            {"key": other, "field": "exists", "cmp": "=", "to": random.random() < 0.5},
            {"key": other, "field": "mod_rev", "cmp": "<", "to": known + 1},
        )
        then = [
            {"op": "set", "key": key, "value": value},
            {"op": "incr", "key": self.tally},
            {"op": "get", "key": key},
            {"op": "get", "key": other},
            {"op": random.choice(("delete", "get")), "key": other},
        ]
        if random.random() < 0.1:
            then.append({"op": "incr", "key": key})  # Its value is no number: all of it fails.
        return {
            "compare": random.sample(compares, random.randrange(3)),
            "then": then,
            "else": [{"op": "get", "key": other}, {"op": "get", "key": key}],
        }


def arguments_of(
    request: Mapping[str, Any], *, session: int = 0, clock_rate: int | None = 1_000
) -> Arguments:
    """Return the fields of a request as a history has them.

    Args:
        request: the fields.
        session: the session that ``bind`` means; 0: unknown, so the key may end at any time.
        clock_rate: the fastest rate of a leader's clock, in thousandths, by which TTLs are
            shortened; None: a clock may jump.
    """

    def parts(branch: str) -> tuple[Part, ...]:
        return tuple(
            Part(op=part["op"], key=part["key"], args=arguments_of(part, clock_rate=clock_rate))
            for part in request.get(branch, ())
        )

    ttl_ms = request.get("ttl_ms")
    fence = request.get("fence")
    if ttl_ms is not None:
        ttl_ms = 0 if clock_rate is None else ttl_ms * 1_000 // clock_rate
    same = {name: request[name] for name in _SAME_NAMES if name in request}
    if isinstance(same.get("by"), str):
        same["value"] = same.pop("by")
    if "token" in request:
        same["value"] = request["token"]
    return Arguments(
        ttl_ms=ttl_ms,
        session=session if request.get("bind") else None,
        fence=None if fence is None else Fence(**fence),
        compare=tuple(Compare(**condition) for condition in request.get("compare", ())),
        then=parts("then") or parts("do"),
        otherwise=parts("else"),
        **same,
    )
