"""Seeded random commands on HyperLogLogs, mixed with commands that replace or inspect them."""

from .comparison import CALL
from .random_commands import RandomCommands

HYPERLOGLOG_FORMS = [
    *["PFADD key elements"] * 8,
    *["PFCOUNT key", "PFCOUNT key key key", "PFMERGE key key key", "GETRANGE key registers"] * 2,
    *["PFMERGE key", "PFMERGE key key", "EVAL call", "EVAL call", "MULTI", "RENAME key key"],
    *["DEL key key", "DEL key", "SETNX key value", "SADD key value", "EXPIRE key EX", "TTL key"],
]


class RandomHyperLogLogs(RandomCommands):
    def __init__(self, seed):
        super().__init__(seed, HYPERLOGLOG_FORMS, [b"a", b"b", b"c", b""])

    def elements(self):
        count = self._one(0, 1, 1, 3, 50, 900)
        return [self.random.randbytes(self.random.randrange(20)) for _ in range(count)]

    def registers(self):
        """Return the range after the header, in which only Redis caches the count."""
        return [b"16", b"-1"]

    def call(self):
        name = self._one(b"PFADD", b"PFCOUNT", b"PFMERGE")
        return [CALL, b"0", b"2", name, *self.key(), *self.key()]
