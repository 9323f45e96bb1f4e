"""Templates and arguments of random commands for streams."""

STREAM_FORMS = [
    *["XADD stream_key next_id entry"] * 10,
    *["XADD stream_key add_option next_id entry"] * 3,
    *["XADD stream_key add_option add_option next_id entry", "XADD stream_key entry_id entry"],
    *["XTRIM stream_key add_option", "XTRIM stream_key add_option add_option"],
    *["XDEL stream_key entry_id", "XDEL stream_key entry_id entry_id entry_id", "XLEN stream_key"],
    *[f"X{way}RANGE stream_key id_end id_end count_option" for way in ("", "REV")] * 2,
    *["XREAD count_option streams_and_ids"] * 3,
    "XREAD read_option streams_and_ids",
]

ODD_IDS = [
    *b"0 0-0 0-1 0-* - + $ > x 1- -1 1-2-3 01-01 +3 1--1 *-1 (".split(),
    b"",
    b" 2",
    b"%d" % 2**64,
    b"1-%d" % (2**64 - 1),
    b"1-%d" % 2**64,
    b"0" * 128,
]
LAST_ID = b"%d-%d" % (2**64 - 1, 2**64 - 1)


class StreamArguments:
    """A mixin of ``RandomCollections`` that generates arguments for streams."""

    _time_ms = 1

    def stream_key(self):
        return self._key_for("stream")

    def entry(self):
        return [word for _ in range(self._one(1, 1, 3)) for word in self.member() + self.value()]

    def _with_sequence(self, time_ms, *others):
        return b"%d%b" % (time_ms, self._one(b"", b"-0", b"-1", b"-2", *others))

    def next_id(self):
        self._time_ms += self._one(0, 1)
        return [self._with_sequence(self._time_ms, *[b"-*"] * 6)]

    def entry_id(self):
        if self.random.random() < 0.15:
            return [self._one(*ODD_IDS)]
        return [self._with_sequence(max(0, self._time_ms - self.random.randrange(20)))]

    def id_end(self):
        end = self._one(b"", b"", b"(") + self._one(*self.entry_id() * 9, LAST_ID)
        return [self._one(end, end, b"-", b"+")]

    def add_option(self):
        """Return a trimming option or ``NOMKSTREAM``.

        The result of trimming with ``~`` depends on how Redis packs entries, so the arguments for
        ``~`` are chosen to remove nothing.
        """
        threshold = self._one([b"MAXLEN", *self.index()], [b"minid", *self.entry_id()])
        exact = [threshold[0], b"=", threshold[1]]
        approximate = [b"MAXLEN", b"~", b"1000", b"LIMIT", *self.number()]
        limit = [b"limit", *self.number()]
        return self._one(threshold, threshold, exact, approximate, limit, [b"NOMKSTREAM"])

    def read_option(self):
        return self._one([b"NOACK"], [b"group", b"g", b"c"], [b"BLOCK", self._one(b"-1", b"1.5")])

    def streams_and_ids(self):
        keys = self._counted(self.stream_key)[1:]
        return [b"STREAMS", *keys, *(self._one(*self.entry_id() * 5, b"$") for _ in keys)]
