"""Generates a simulated client's requests on lists, hashes, sets, sorted sets and streams."""

from collections.abc import Callable
from random import Random
from typing import Any, Final

from raftcache.operations import HELD_PREFIX
from raftcache.store.collections import actions as a

from ...generator import Fields, Request

KEYS_OF: Final = {
    type_name: tuple(f"loose-{type_name}-{number}" for number in range(count))
    for type_name, count in {"list": 2, "hash": 1, "set": 2, "zset": 2, "stream": 1}.items()
}
COLLECTIONS: Final = tuple(key for keys in KEYS_OF.values() for key in keys)
HELD: Final = HELD_PREFIX.decode()
MEMBERS: Final = (*(b"m%d" % number for number in range(30)), b"", b"\xff", b"long" * 40)
VALUES: Final = (b"", b"1", b"-7", b"\xff\xff", b"long" * 40)
SCORES: Final = (-0.0, 0.0, *(number / 2 for number in range(-6, 7)))
ADDED_MAX: Final = 8
_TYPES: Final = ("list", "list", "hash", "set", "zset", "zset", "stream")


class CollectionRequests:
    """The requests of one client, which acknowledges, requeues or abandons its pops."""

    def __init__(self, random: Random) -> None:
        self._random = random
        self._holds: list[str] = []
        self._of_other_type: list[str] = []
        self._reading: Fields = {}
        """The fields with which the last chunked read continues."""

    def write(self, unique: str, other: Callable[[], Request]) -> Request:
        """Return a random write. ``other`` generates the writes that do not change elements."""
        random = self._random
        number = random.random()
        if self._of_other_type:
            return "delete", {"key": self._of_other_type.pop()}
        if self._holds and number < 0.2:
            key = self._holds.pop(random.randrange(len(self._holds)))
            return random.choice(
                (("delete", {"key": key}), ("collection", {"key": key, "give_back": True}))
            )
        if number < 0.8:
            return self._change(unique)
        if number < 0.88:
            return other()
        steps = [self._change(f"{unique}.{step}") for step in range(2)]
        steps += [("collection_read", self._read()), *[other()] * (random.random() < 0.3)]
        random.shuffle(steps)
        needs_group = any(name == "delete_range" or "hold" in fields for name, fields in steps)
        op, branch = ("group", "do") if needs_group or self._maybe() else ("txn", "then")
        return op, {branch: [{"op": name, **fields} for name, fields in steps]}

    def read(self) -> Fields:
        """Return a random read, which may begin or continue a chunked read."""
        random = self._random
        reading, self._reading = self._reading, {}
        if reading:
            return reading | {"action": self._reading_action(reading["type"])}
        return self._read() | random.choice(({}, {"reader": random.randrange(2**32)}))

    def learn(self, request: Fields, reply: Fields) -> None:
        """Remember unacknowledged pops, keys of the wrong type, and unfinished chunked reads."""
        if reply.get("error") == "wrong_type" and "action" in request:
            self._of_other_type.append(request.get("target") or request["key"])
        elif "hold" in request and reply.get("members"):
            self._holds.append(request["hold"])
        elif "reader" in request and reply.get("mod_rev") and self._random.random() < 0.7:
            self._reading = request | {"mod_rev": reply["mod_rev"], "last": self._maybe()}

    def _read(self) -> Fields:
        type_name = self._random.choice(_TYPES)
        key = self._random.choice(KEYS_OF[type_name])
        return {"key": key, "type": type_name, "action": self._reading_action(type_name)}

    def _reading_action(self, type_name: str) -> a.ReadAction:
        random, maybe = self._random, self._maybe
        selection = self._selection(type_name)
        wanted: Any = random.choice(("values", "ranks" if type_name == "zset" else "sizes"))
        search = (
            a.Find(self._members()[0], maybe(), random.randrange(2), self._limit(), self._limit())
            if type_name == "list"
            else a.LookUp(self._members(), wanted)
        )
        actions: tuple[a.ReadAction, ...] = (
            search,
            a.Count(selection),
            a.Slice(a.Ranks()),
            a.Slice(selection, maybe(), random.randrange(3), self._limit(), not maybe()),
            a.Sample(random.randrange(2**32), random.randrange(5), maybe(), not maybe()),
        )
        return random.choice(actions)

    def _change(self, unique: str) -> Request:
        random = self._random
        type_name = random.choice(_TYPES)
        key, other = (random.choice(KEYS_OF[type_name]) for _ in range(2))
        request: Fields = {"key": key, "type": type_name}
        number = random.random()
        if number < 0.5:
            request["action"] = self._addition(type_name)
        elif number < 0.65 and type_name in {"list", "zset"}:
            request |= {"action": a.Pop(random.randint(1, 3), self._maybe()), "others": [other]}
            if random.random() < 0.8:
                request |= {"hold": HELD + unique, "drop": self._maybe()}
        elif number < 0.75 and type_name in {"list", "set"}:
            of_list = a.Pop(1, self._maybe())
            request["action"] = of_list if type_name == "list" else a.Remove(self._members()[:1])
            request |= {"target": other, "left": self._maybe()}
        else:
            request |= {"action": self._edit(type_name), "quiet": random.random() < 0.1}
        return "collection", request

    def _addition(self, type_name: str) -> a.WriteAction:
        random, maybe = self._random, self._maybe
        members = self._members()
        if type_name == "list":
            return a.Push(members, left=maybe(), if_exists=maybe())
        if type_name == "zset":
            only: Any = random.choice((None, None, None, "new", "existing"))
            change: Any = random.choice((None, None, None, "greater", "less"))
            members = members[:1] if (increment := maybe()) else members
            scores = random.choices(SCORES, k=len(members))
            return a.PutScores(members, scores, only, change, increment)
        if type_name == "stream":
            sequence = random.randrange(3) if maybe() else None
            trim = a.RemoveRange(a.Ranks(0, -9), self._limit(), random.randint(1, 2))
            value, time_ms = random.choice(VALUES), random.randrange(5)
            at_least = sequence is None and not maybe()
            return a.AddEntry(
                value, time_ms, sequence, at_least, maybe(), trim if maybe() else None
            )
        if type_name == "set":
            return a.Put(members)
        return a.Put(members, random.choices(VALUES, k=len(members)), only_new=maybe())

    def _edit(self, type_name: str) -> a.WriteAction:
        random, maybe = self._random, self._maybe
        member, other = random.sample(MEMBERS, 2)
        count = random.randrange(4)
        actions: list[a.WriteAction] = [
            a.Pop(count, maybe(), not maybe()),
            a.RemoveRange(self._selection(type_name), self._limit()),
        ]
        if type_name == "list":
            actions += [
                a.Trim(a.Ranks(count, -1 - random.randrange(4))),
                a.Replace(random.randint(-12, 12), member),
                a.Insert(member, other, maybe()),
                a.RemoveEqual(member, self._limit(), maybe()),
            ]
        else:
            actions += [a.Remove(self._members()), a.PopRandom(random.randrange(2**32), count)]
        if type_name == "hash":
            actions += [a.Increment(member, count - 1)] * 2
        return random.choice(actions)

    def _selection(self, type_name: str) -> a.Selection:
        random = self._random
        is_open = (self._maybe(), self._maybe())
        if type_name == "list" or random.random() < 0.5:
            return a.Ranks(random.randint(-12, 12), random.randint(-12, 12))
        if type_name == "zset":
            low, high = sorted(random.sample(SCORES, 2))
            return a.Scores(low, high, *is_open)
        first, last = sorted(random.sample(MEMBERS, 2))
        return a.Members(first, None if self._maybe() else last, *is_open)

    def _members(self) -> list[bytes]:
        return self._random.choices(MEMBERS, k=self._random.randint(1, ADDED_MAX))

    def _limit(self) -> int | None:
        return self._random.choice((None, 0, 1, 2, 5))

    def _maybe(self) -> bool:
        return self._random.random() < 0.3
