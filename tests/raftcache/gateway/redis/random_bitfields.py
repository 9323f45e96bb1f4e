"""Seeded random ``BITFIELD`` commands, mixed with string commands."""

from .random_commands import RandomCommands

BIT_FORMS = [
    *["BITFIELD key accesses"] * 6,
    *["BITFIELD_RO key reads", "BITFIELD_RO key accesses", "GET key", "GET key", "TTL key"],
    *["SETEX key EX value", "DEL key", "WATCH key", "MULTI"],
]


class RandomBitfields(RandomCommands):
    def __init__(self, seed):
        super().__init__(seed, BIT_FORMS, [b"a", b""])

    def reads(self):
        return self.accesses([b"GET", b"get", b"OVERFLOW"])

    def accesses(self, names=(b"GET", b"SET", b"incrby", b"OVERFLOW")):
        chosen = self.random.choices(names, k=self.random.randrange(6))
        return [word for name in chosen for word in self._access(name)]

    def _access(self, name):
        if name == b"OVERFLOW":
            return [name, self._one(*[b"WRAP", b"sat", b"FAIL"] * 5, b"x")]
        width = self._one(1, 8, 16, 63, 64, self.random.randint(0, 65))
        kind = self._one(*[b"i", b"u"] * 20, b"I") + b"%d" % width
        offsets = [b"%d" % self.random.randrange(40), b"#%d" % self.random.randrange(3)]
        offset = self._one(*offsets * 40, b"-1", b"#", b"01", b"%d" % 2**32)
        if name.upper() == b"GET":
            return [name, kind, offset]
        size = self._one(0, 100, 2**width // 2, 2**width, 2**63 - 2)
        return [name, kind, offset, b"%d" % (self._one(size, -size) + self.random.randint(-2, 1))]
