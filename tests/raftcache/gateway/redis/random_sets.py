"""Templates and arguments of random commands for sets and sorted sets."""

from .random_commands import INTEGERS, ODD_NUMBERS

SET_FORMS = [
    *["SADD set_key members"] * 8,
    *["SREM set_key member", "SREM set_key members", "SMOVE set_key set_key member"] * 2,
    *["SISMEMBER set_key member", "SMISMEMBER set_key members", "SCARD set_key"],
    *["SMEMBERS set_key", "SRANDMEMBER set_key", "SRANDMEMBER set_key count"],
    *["SPOP set_key all_or_none", "SSCAN set_key zero", "SSCAN set_key zero scan_option"],
    *[f"S{name} set_keys" for name in ("DIFF", "INTER", "UNION")],
    *[f"S{name}STORE set_key set_keys" for name in ("DIFF", "INTER", "UNION")],
    "SINTERCARD counted_sets limit_option",
]

SORTED_SET_FORMS = [
    *["ZADD zset_key scored_members"] * 8,
    *["ZADD zset_key add_options score member", "ZADD zset_key add_options scored_members"] * 3,
    *["ZINCRBY zset_key score member", "ZREM zset_key members", "ZCARD zset_key"],
    *["ZSCORE zset_key member", "ZMSCORE zset_key members"],
    *["ZRANK zset_key member", "ZREVRANK zset_key member"],
    *["ZCOUNT zset_key score_range", "ZREMRANGEBYSCORE zset_key score_range"],
    "ZREMRANGEBYRANK zset_key index index",
    *[f"{name} zset_key index index range_options" for name in ("ZRANGE", "ZREVRANGE")],
    *[f"Z{way}RANGEBYSCORE zset_key score_range range_options" for way in ("", "REV")],
    *["ZRANGE zset_key score_range byscore range_options"] * 2,
    "ZRANGESTORE zset_key zset_key index index range_options",
    "ZRANGESTORE zset_key zset_key score_range byscore range_options",
    *["ZADD equal_scores_key members_with_zero"] * 2,
    *["ZLEXCOUNT equal_scores_key member_range", "ZREMRANGEBYLEX equal_scores_key member_range"],
    *[f"Z{way}RANGEBYLEX equal_scores_key member_range range_options" for way in ("", "REV")],
    "ZRANGE equal_scores_key member_range bylex range_options",
    "ZRANGESTORE zset_key equal_scores_key member_range bylex range_options",
    *[f"ZPOP{end} zset_key{count}" for end in ("MIN", "MAX") for count in ("", " count")],
    "ZMPOP counted_sorted_sets end count_option",
    *["ZRANDMEMBER zset_key", "ZRANDMEMBER zset_key count range_options"],
    *["ZSCAN zset_key zero", "ZSCAN zset_key zero scan_option"],
    *[f"Z{name} sources_and_options" for name in ("DIFF", "INTER", "UNION")],
    *[f"Z{name}STORE zset_key sources_and_options" for name in ("DIFF", "INTER", "UNION")],
    "ZINTERCARD counted_sorted_sets limit_option",
]

# Redis keeps the sign of -0 in large sorted sets only, and formats integers around 2**60 in two
# ways. These scores avoid both cases.
SCORES = [*INTEGERS, b"3", b"0.1", b"-2.5", b"1e-3", b"1703670000.123", b"+inf", b"-inf"]
ODD_SCORES = [
    *(number for number in ODD_NUMBERS if number != b"-0"),
    *b"Infinity -INF 1e308 1e309 5e-324 1e-400 0e999 0x1.8p1 0x1p9999 1_0 1e (1 --1".split(),
]
WEIGHTS = [b"1", b"2", b"0.5", b"3", b"inf"] * 4 + [b"x", b"nan"]


class SetArguments:
    """A mixin of ``RandomCollections`` that generates arguments for sets and sorted sets."""

    def set_key(self):
        return self._key_for("set")

    def set_keys(self):
        return self.counted_sets()[1:]

    def counted_sets(self):
        return self._counted(self.set_key)

    def all_or_none(self):
        """Return a count with which ``SPOP`` removes all members or none.

        With any other count, the two servers would remove different random members.
        """
        return [self._one(b"1000", b"%d" % (2**63 - 1), b"0", b"-1", b"x")]

    def limit_option(self):
        return self._one([], [b"LIMIT", *self.count()], [b"limit", *self.number()])

    def zset_key(self):
        return self._key_for("zset")

    def equal_scores_key(self):
        """Return the key for lexicographical ranges, which require all scores to be equal."""
        return [b"equal scores"]

    def counted_sorted_sets(self):
        return self._counted(self.zset_key)

    def score(self):
        return [self._one(*self._one(SCORES, SCORES, SCORES, ODD_SCORES))]

    def scored_members(self):
        return self._several(lambda: [self._one(*SCORES), *self.member()])

    def members_with_zero(self):
        return self._several(lambda: [b"0", *self.member()])

    def add_options(self):
        options = [b"NX", b"xx", b"GT", b"lt", b"CH", b"INCR"]
        return self.random.choices(options, k=self._one(1, 1, 2, 2, 3))

    def score_range(self):
        return [self._one(b"", b"", b"(") + self.score()[0] for _ in range(2)]

    def member_range(self):
        ends = [self._one(*[b"[", b"("] * 8, b"", b"+") + self.member()[0] for _ in range(2)]
        return [self._one(end, end, end, b"-", b"+") for end in ends]

    def byscore(self):
        return self._one([b"BYSCORE"], [b"byscore", b"REV"])

    def bylex(self):
        return self._one([b"BYLEX"], [b"rev", b"bylex"])

    def range_options(self):
        limit = [b"LIMIT", self._one(b"0", b"1", *self.number()), *self.number()]
        options = [[b"WITHSCORES"], [b"withscores"], limit, limit, [b"REV"]]
        chosen = self.random.choices(options, k=self._one(0, 1, 1, 2))
        return [word for option in chosen for word in option]

    def end(self):
        return [self._one(*[b"MIN", b"max"] * 8, b"LEFT")]

    def sources_and_options(self):
        sources = self._counted(self._one(self.zset_key, self.zset_key, self.key))
        weights = [b"WEIGHTS", *self.random.choices(WEIGHTS, k=len(sources) - 1)]
        aggregate = [b"aggregate", self._one(b"SUM", b"min", b"MAX", b"MIN", b"avg")]
        options = self.random.sample([weights, aggregate, [b"WITHSCORES"]], k=self._one(0, 1, 2))
        return [*sources, *(word for option in options for word in option)]
