"""Generates random Redis commands on lists, hashes, sets and sorted sets for a chaos run."""

import random
from typing import Final

from ..checker.collection_model import COMMANDS

WHOLE_READS: Final = {
    "list": ("lrange", "0", "-1"),
    "hash": ("hgetall",),
    "set": ("smembers",),
    "zset": ("zrange", "0", "-1"),
}
"""The command that returns all elements, by type."""
TYPES_IN_MIX: Final = {"list": "list", "hash": "hash", "members": "set", "sorted_set": "zset"}
"""The collection type for each name in ``load.mix``. There, ``set`` means the string write."""
_MEMBERS: Final = tuple("abcdef")
_DELETE_SHARE: Final = 0.02


def draw_command(chance: random.Random, type_name: str, value: str) -> tuple[str, ...]:
    """Return a random command without its key. ``value`` must be unique to this write."""
    if chance.random() < _DELETE_SHARE:
        return ("del",)
    name = chance.choice([name for name, row in COMMANDS.items() if row.type == type_name])
    member = chance.choice(_MEMBERS)
    if name in {"lpush", "rpush"}:
        return name, value
    if name == "hset":
        return name, member, value
    if name == "hincrby":
        return name, "count", "1"
    if COMMANDS[name].arguments == "ii":
        return name, chance.choice("001"), chance.choice(("-1", "-1", "5"))
    numbers = {"i": str(chance.randint(-3, 9)), "t": member}
    return name, *(numbers[kind] for kind in COMMANDS[name].arguments)
