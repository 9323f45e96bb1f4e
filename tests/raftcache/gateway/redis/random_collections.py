"""Seeded random commands for collections, among commands for keys and strings."""

from .comparison import CALL
from .random_commands import FORMS, INTEGERS, ODD_NUMBERS, VALUES, RandomCommands

FORMS_BY_TYPE = {}
"""A name, and the methods of :class:`RandomCollections` that make its arguments."""
READ_ALL = {}
"""By type, the command that reads a whole collection, without its key."""

KEYS_BY_TYPE = {
    "list": [b"l1", b"l2"],
    "hash": [b"h1", b"h2"],
    "set": [b"s1", b"s2", b"s3"],
    "zset": [b"z1", b"z2", b"z3"],
}
"""Commands prefer the keys for their type, so that collections grow."""
MEMBERS = [*VALUES, *(b"m%d" % number for number in range(40)), b"long" * 40]
OTHER_FORMS = [form for form in FORMS if not form.startswith(("SELECT", "rarely"))]


class RandomCollections(RandomCommands):
    """``others`` is the share of commands for keys and strings, ``scripted`` that of scripts."""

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
        if self._forms is OTHER_FORMS or self.random.random() >= self._scripted:
            return commands
        return [[b"EVAL", CALL, b"0", self._one(b"2", b"3"), *command] for command in commands]

    def read_all(self):
        """Return the commands that read all keys completely."""
        reads = [READ_ALL[name] for name in self._types]
        return [[name, key, *rest] for key in self._keys for name, *rest in [*reads, [b"TYPE"]]]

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
        """No huge one: Redis would try to reply with that many random members."""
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
