"""Seeded random commands whose replies do not depend on how fast they run."""

import random
import time

TIME_STEP_S = 100_000
"""Deadlines are different multiples of this, from the start of the test."""

KEYS = [b"a", b"b", b"ab", b"n", b"", b"\0\xff\r\n", b"[a]*"]
VALUES = [b"", b"x", b"hello world", b"\0\xff\r\n", b"0", b"7", b"-12", b"1.5"]
INTEGERS = [b"0", b"1", b"2", b"5", b"-1", b"-3", b"-20", b"20"]
ODD_NUMBERS = [
    *b"x 01 +1 -0 1.0 1e3 0x10 inf -inf nan .5 5. 1e400 1e5000 0.1 3.0e-5".split(),
    *(b"%d" % number for number in (2**63 - 1, -(2**63), 2**63, -(2**63) - 1, 2**31, 10**30)),
    b"",
    b" 1",
    b"1 ",
]
INVALID_TIMES = [b"0", b"-1", b"x", b"1.5", b"", b"%d" % -(2**63), b"%d" % 2**63]
TYPES = [b"string", b"list", b"hash", b"set", b"zset"]
PATTERN_PARTS = [b"*", b"*", b"?", b"a", b"b", b"[", b"]", b"^", b"-", b"\\", b"[a-n]", b"\0"]

FORMS = [
    *["GET key", "GETDEL key", "GETEX key", "GETEX key lifetime", "GETEX key lifetime lifetime"],
    *["SET key value"] * 4,
    *["SET key value set_option"] * 4,
    *["SET key value set_option set_option", "SET key value set_option set_option set_option"] * 2,
    *["SETEX key EX value", "PSETEX key PX value", "SETNX key value", "GETSET key value"],
    *["MGET key key key", "MSET key value key value", "MSETNX key value key value"],
    *["APPEND key value", "SETRANGE key offset value", "STRLEN key"],
    *["GETRANGE key number number", "SUBSTR key number number"],
    *["INCR key", "DECR key", "INCRBY key number", "DECRBY key number", "INCRBYFLOAT key value"],
    *["DEL key key", "UNLINK key", "EXISTS key key key", "TOUCH key key", "TYPE key"],
    *["RENAME key key", "RENAMENX key key", "MOVE key db"],
    *["COPY key key", "COPY key key copy_option", "COPY key key copy_option copy_option"],
    *[
        f"{name} key {unit}{' expire_option' * options}"
        for name, unit in [
            ("EXPIRE", "EX"),
            ("PEXPIRE", "PX"),
            ("EXPIREAT", "EXAT"),
            ("PEXPIREAT", "PXAT"),
        ]
        for options in range(3)
    ],
    *["PERSIST key", "TTL key", "PTTL key", "EXPIRETIME key", "PEXPIRETIME key"] * 2,
    *["KEYS pattern", "SCAN zero scan_option", "SCAN zero scan_option scan_option"],
    *["DBSIZE", "RANDOMKEY", "SELECT db", "rarely_flush"],
    *["WATCH key", "WATCH key key", "MULTI", "MULTI", "UNWATCH", "DISCARD", "EXEC"],
]
"""A name, and the methods of :class:`RandomCommands` that make its arguments."""

SCRIPTS = [
    b"return redis.call('get', KEYS[1])",
    b"return redis.call('set', KEYS[1], ARGV[1], 'xx', 'keepttl')",
    b"return {redis.call('getdel', KEYS[1]), redis.call('append', 'a', ARGV[1])}",
    b"return {redis.pcall('incrby', KEYS[1], ARGV[1]), redis.call('strlen', '')}",
    b"return {redis.call('expire', KEYS[1], 0), redis.call('persist', 'a')}",
    b"redis.call('select', 1) return redis.call('setnx', KEYS[1], ARGV[1])",
    b"redis.call('setrange', KEYS[1], 0, ARGV[1]) return redis.call('nothing')",
]
TRANSACTION_FORMS = [
    *["WATCH key", "WATCH key key", "MULTI", "EVAL script"] * 4,
    *["UNWATCH", "DISCARD", "EXEC", "SELECT db", "SELECT db", "MOVE key db", "RENAME key key"],
    *["GET key", "SET key value", "SETEX key EX value", "DEL key", "EXPIRE key EX", "TTL key"],
]
"""With few keys, these often change a key that another connection watches."""


class RandomCommands:
    def __init__(self, seed, forms=FORMS, keys=KEYS):
        self._forms, self._keys = forms, keys
        self.random = random.Random(seed)
        self.start_s = int(time.time())
        self._steps = self.random.sample(range(1, 100_000), 10_000)

    def next(self):
        """Return some commands for one connection."""
        name, *kinds = self._one(*self._forms).split()
        if name == "rarely_flush":
            name, kinds = self._one("FLUSHDB", "FLUSHALL", "DBSIZE"), ["flush_option"]
        command = [self._one(name, name.lower()).encode()]
        for kind in kinds:
            command += self._time(kind) if kind.isupper() else getattr(self, kind)()
        if self.random.random() < 0.03:
            command = self._one(command[:-1] or [b"nothing", b"x"], [*command, b"x"])
        if name.endswith("SCAN"):  # one call then returns all keys
            command += [b"COUNT", b"1000"]
        # Redis counts a key with a deadline in the past until it is looked at.
        return [command, [b"EXISTS", *command[1:2]]] if name == "SET" else [command]

    def _one(self, *choices):
        return self.random.choice(choices)

    def _time(self, unit):
        if self.random.random() < 0.15:
            too_late = [] if unit == "PXAT" else [b"%d" % (2**63 - 1)]
            past = [b"1"] if unit.endswith("AT") else []
            return [self._one(*INVALID_TIMES, *too_late, *past)]
        seconds = self._steps.pop() * TIME_STEP_S + (self.start_s if unit.endswith("AT") else 0)
        return [b"%d" % (seconds * (1000 if unit.startswith("P") else 1))]

    def key(self):
        return [self._one(*self._keys)]

    def script(self):
        return [self._one(*SCRIPTS), b"1", *self.key(), *self.value()]

    def value(self):
        return [self._one(*self._one(VALUES, VALUES, ODD_NUMBERS))]

    def number(self):
        return [self._one(*self._one(INTEGERS, INTEGERS, ODD_NUMBERS))]

    def offset(self):
        return [self._one(*INTEGERS, b"x", b"%d" % 2**29)]

    def zero(self):
        return [self._one(b"0", b"0", b"0", b"00", b"x", b" 0")]

    def db(self):
        return [self._one(*[b"0"] * 8, b"1", b"1", b"15", b"16", b"-1", b"x", b"%d" % 2**31)]

    def pattern(self):
        return [b"".join(self.random.choices(PATTERN_PARTS, k=self.random.randrange(4)))]

    def lifetime(self):
        option = self._one("EX", "PX", "EXAT", "PXAT", "KEEPTTL", "PERSIST")
        return [option.encode(), *(self._time(option) if "X" in option else [])]

    def set_option(self):
        return self._one(self.lifetime(), [self._one(b"NX", b"xx", b"GET")])

    def expire_option(self):
        return [self._one(b"NX", b"XX", b"gt", b"LT")]

    def copy_option(self):
        return self._one([b"REPLACE"], [b"db", *self.db()])

    def scan_option(self):
        kind, count = self._one(*TYPES, b"STRING", b"other"), self._one(b"0", b"x", b"5")
        return self._one([b"MATCH", *self.pattern()], [b"type", kind], [b"COUNT", count])

    def flush_option(self):
        return self._one([], [b"ASYNC"], [b"sync"], [b"now"])
