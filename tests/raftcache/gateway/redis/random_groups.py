"""Templates and arguments of random commands for consumer groups."""

from .random_commands import TIME_STEP_S

STEP_MS = TIME_STEP_S * 1000
GROUP_FORMS = [
    *["XADD stream_key next_id entry"] * 6,
    *["XGROUP create group_of_stream group_position group_option group_option"] * 4,
    *["XGROUP group_change"] * 3,
    *["XREADGROUP reader count_option no_ack streams_and_positions"] * 8,
    *["XACK group_of_stream entry_ids"] * 2,
    *["XPENDING group_of_stream", "XPENDING group_of_stream pending_range"] * 2,
    *["XCLAIM group_of_stream consumer min_idle entry_ids claim_option claim_option"] * 4,
    *["XAUTOCLAIM group_of_stream consumer min_idle first_id count_option just_id"] * 3,
    *["XINFO info_subject"] * 6,
    "XSETID stream_key stream_position counter_option counter_option",
]


class GroupArguments:
    """A mixin of ``RandomCollections`` that generates arguments for consumer groups.

    Idle times are whole steps, and their thresholds lie between two steps, so that no result
    depends on the duration of a test.
    """

    def create(self):
        return [self._one(b"CREATE", b"create")]

    def group(self):
        return [self._one(*[b"g"] * 10, b"g\x00\xff", b"G", b"")]

    def consumer(self):
        return [self._one(b"c", b"c", b"c\x00", b"c1", b"b" * 300, b"")]

    def group_of_stream(self):
        return [*self.stream_key(), *self.group()]

    def group_position(self):
        return self._one([b"0"], [b"$"], self.entry_id())

    def group_option(self):
        return self._one([], [], [], [b"MKSTREAM"], [b"entriesread", *self.count()])

    def group_change(self):
        group = self.group_of_stream()
        return self._one(
            *[[b"SETID", *group, *self.group_position(), *self.group_option()]] * 3,
            *[[b"CREATECONSUMER", *group, *self.consumer()]] * 2,
            *[[b"delconsumer", *group, *self.consumer()]] * 2,
            [b"DESTROY", *group],
            [b"nothing", *group],
        )

    def reader(self):
        return [b"GROUP", *self.group(), *self.consumer()]

    def no_ack(self):
        return self._one(*[[]] * 5, [b"NOACK"])

    def streams_and_positions(self):
        keys = [key for _ in range(self._one(1, 1, 1, 2, 3)) for key in self.stream_key()]
        positions = [self._one(b">", b">", b">", b"0", *self.entry_id()) for _ in keys]
        return [b"STREAMS", *keys, *positions]

    def entry_ids(self):
        return [word for _ in range(self._one(1, 2, 5)) for word in self.entry_id()]

    def first_id(self):
        return self._one([b"-"], [b"0"], self.id_end())

    def min_idle(self):
        between_steps = b"%d" % (self.random.randrange(3) * STEP_MS + STEP_MS // 2)
        return [self._one(*[b"0"] * 6, *[between_steps] * 3, b"-5", b"x")]

    def pending_range(self):
        return [
            *self._one([], [b"IDLE", *self.min_idle()]),
            *self.first_id(),
            *self._one([b"+"], self.id_end()),
            *self.count(),
            *self._one([], self.consumer()),
        ]

    def just_id(self):
        return self._one([], [b"JUSTID"])

    def claim_option(self):
        idle_ms = self.random.randrange(-1, 4) * STEP_MS
        return self._one(
            self.just_id(),
            [b"force"],
            [b"IDLE", b"%d" % idle_ms],
            [b"TIME", b"%d" % (self.start_s * 1000 - idle_ms)],
            [b"RETRYCOUNT", *self.count()],
            [b"LASTID", *self.entry_id()],
        )

    def info_subject(self):
        return self._one(
            [b"STREAM", *self.stream_key()],
            [b"stream", *self.stream_key(), b"FULL", *self.count_option()],
            [b"GROUPS", *self.stream_key()],
            [b"CONSUMERS", *self.group_of_stream()],
        )

    def stream_position(self):
        return self._one([b"%d-5" % self._time_ms], self.entry_id())

    def counter_option(self):
        return self._one([], [b"ENTRIESADDED", *self.count()], [b"maxdeletedid", *self.entry_id()])
