"""Seeded random collection commands, mixed with key and string commands."""

from .comparison import CALL
from .random_commands import FORMS, INTEGERS, ODD_NUMBERS, VALUES, RandomCommands
from .random_groups import GROUP_FORMS, GroupArguments
from .random_sets import SET_FORMS, SORTED_SET_FORMS, SetArguments
from .random_streams import STREAM_FORMS, StreamArguments

FORMS_BY_TYPE = {}
"""The command templates for each type.

A template such as ``LINDEX list_key index`` has the command's name, followed by the methods of
:class:`RandomCollections` that generate its arguments.
"""
READ_ALL = {}
"""For each type, the command that reads a whole collection. The key is inserted later."""

FORMS_BY_TYPE["list"] = [
    *["LPUSH list_key elements", "RPUSH list_key elements"] * 3,
    *["LPUSHX list_key elements", "RPUSHX list_key element"],
    *["LPOP list_key", "RPOP list_key", "LPOP list_key count", "RPOP list_key count"],
    *["LMPOP list_keys side count_option", "LMPOP list_keys side count_option count_option"],
    *["LMOVE list_key list_key side side", "RPOPLPUSH list_key list_key"],
    *["LLEN list_key", "LINDEX list_key index", "LRANGE list_key index index"] * 2,
    *[f"LPOS list_key element{' position_option' * options}" for options in range(4)],
    *["LSET list_key index element", "LINSERT list_key place element element"],
    *["LREM list_key number element", "LTRIM list_key kept_range"],
]
FORMS_BY_TYPE["hash"] = [
    *["HSET hash_key fields_and_values", "HMSET hash_key fields_and_values"],
    *["HSETNX hash_key member value", "HDEL hash_key members", "HDEL hash_key member"],
    *["HGET hash_key member", "HMGET hash_key members", "HLEN hash_key"],
    *["HEXISTS hash_key member", "HSTRLEN hash_key member"],
    *["HGETALL hash_key", "HKEYS hash_key", "HVALS hash_key"],
    *["HINCRBY hash_key member number", "HINCRBYFLOAT hash_key member value"] * 2,
    *["HRANDFIELD hash_key", "HRANDFIELD hash_key count", "HRANDFIELD hash_key count with_values"],
    *["HSCAN hash_key zero", "HSCAN hash_key zero scan_option"],
]
FORMS_BY_TYPE |= {"set": SET_FORMS, "zset": SORTED_SET_FORMS, "stream": STREAM_FORMS + GROUP_FORMS}
READ_ALL |= {
    "list": [b"LRANGE", b"0", b"-1"],
    "hash": [b"HGETALL"],
    "set": [b"SMEMBERS"],
    "zset": [b"ZRANGE", b"0", b"-1", b"WITHSCORES"],
    "stream": [b"XRANGE", b"-", b"+"],
}

KEYS_BY_TYPE = {
    "list": [b"l1", b"l2"],
    "hash": [b"h1", b"h2"],
    "set": [b"s1", b"s2", b"s3"],
    "zset": [b"z1", b"z2", b"z3"],
    "stream": [b"x1", b"x2"],
}
"""The keys for each type. Most commands use a key of their own type, so that collections grow."""
MEMBERS = [*VALUES, *(b"m%d" % number for number in range(40)), b"long" * 40]
OTHER_FORMS = [form for form in FORMS if not form.startswith(("SELECT", "rarely"))]


class RandomCollections(SetArguments, StreamArguments, GroupArguments, RandomCommands):
    """Generates random commands for collections of the given types.

    ``others`` is the fraction of key and string commands. ``scripted`` is the fraction of the
    collection commands that are wrapped in a script.
    """

    def __init__(self, seed, types, *, others=0.1, scripted=0.0):
        keys = [key for name in types for key in KEYS_BY_TYPE[name]]
        super().__init__(seed, keys=[*keys, b"other"])
        self._own_forms = [form for name in types for form in FORMS_BY_TYPE[name]]
        self._types = types
        self._others = others
        self._scripted = scripted

    def next(self):
        self._forms = OTHER_FORMS if self.random.random() < self._others else self._own_forms
        commands = super().next()
        if commands[0][0].upper() == b"SPOP" and len(commands[0]) == 2:
            commands[0] += self.all_or_none()
        if self._forms is OTHER_FORMS or self.random.random() >= self._scripted:
            return commands
        return [[b"EVAL", CALL, b"0", self._one(b"2", b"3"), *command] for command in commands]

    def read_all(self):
        """Return the commands that read all keys completely."""
        reads = [*(READ_ALL[name] for name in self._types), [b"TYPE"]]
        commands = [[name, key, *rest] for key in self._keys for name, *rest in reads]
        if "stream" in self._types:
            commands += [[b"XINFO", b"STREAM", key, b"FULL", b"COUNT", b"0"] for key in self._keys]
        return commands

    def _key_for(self, name):
        return self.key() if self.random.random() < 0.1 else [self._one(*KEYS_BY_TYPE[name])]

    def _several(self, make):
        return [part for _ in range(self._one(1, 2, 3, 8, 20)) for part in make()]

    def _counted(self, make):
        """Return ``numkeys key [key ...]``."""
        keys = [key for _ in range(self.random.randint(1, 3)) for key in make()]
        return [self._one(*[b"%d" % len(keys)] * 12, b"0", b"-1", b"2", b"x"), *keys]

    # For several types

    def member(self):
        return [self._one(*MEMBERS)]

    def members(self):
        return self._several(self.member)

    def index(self):
        index = b"%d" % self.random.randint(-40, 40)
        return [self._one(*self._one(INTEGERS, INTEGERS, [index], [index], [index], ODD_NUMBERS))]

    def count(self):
        """Avoid huge counts, because Redis would try to return that many random members."""
        return [self._one(*INTEGERS, *INTEGERS, b"100", b"x", b"", b"%d" % -(2**63))]

    def count_option(self):
        return self._one([], [b"COUNT", *self.count()], [b"count", *self.number()])

    # Lists

    def list_key(self):
        return self._key_for("list")

    def list_keys(self):
        return self._counted(self.list_key)

    def element(self):
        return [self._one(*MEMBERS[:8])] if self.random.random() < 0.5 else self.member()

    def elements(self):
        return self._several(self.element)

    def kept_range(self):
        if self.random.random() < 0.3:
            return [*self.index(), *self.index()]
        return [b"%d" % self.random.randint(0, 5), b"%d" % self.random.randint(-6, -1)]

    def side(self):
        return [self._one(*[b"LEFT", b"right"] * 8, b"UP")]

    def place(self):
        return [self._one(*[b"BEFORE", b"after"] * 8, b"AT")]

    def position_option(self):
        return [self._one(b"RANK", b"rank", b"COUNT", b"MAXLEN"), *self.number()]

    # Hashes

    def hash_key(self):
        return self._key_for("hash")

    def fields_and_values(self):
        return self._several(lambda: [*self.member(), *self.value()])

    def with_values(self):
        return [self._one(b"WITHVALUES", b"withvalues", b"WITHVALUES", b"WITHSCORES")]
