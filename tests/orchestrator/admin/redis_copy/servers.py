"""Real Redis servers with sample data, and an independent way to compare their contents."""

import io
from contextlib import contextmanager

from orchestrator.admin.data.redis_copy.resp import read_replies
from orchestrator.admin.data.redis_copy.transfer import Transfer
from tests.support.redis_gateway import Wire, redis_server

DAY_MS = 86_400_000
LONG = 1_300
"""A collection of this length is read and written in several chunks."""
_READS = {
    b"+string\r\n": ("GET",),
    b"+list\r\n": ("LRANGE", 0, -1),
    b"+zset\r\n": ("ZRANGE", 0, -1, "WITHSCORES"),
    b"+stream\r\n": ("XRANGE", "-", "+"),
    b"+set\r\n": ("SORT", "ALPHA"),
}


class Server(Wire):
    """A connection that does not depend on the version of redis-py."""

    def __init__(self, port):
        super().__init__(port)
        self.port = port
        self.url = f"redis://127.0.0.1:{port}"

    def run(self, *commands):
        """Run commands that must succeed. A command given as a string is split at its spaces."""
        replies = self.ask_all([one.split() if isinstance(one, str) else one for one in commands])
        assert not [reply for reply in replies if reply.startswith(b"-")]

    def strings(self, *command):
        return self.ask(*command).split(b"\r\n")[2::2]

    def contents(self, database=0):
        """Return the type, the value and the time to live in days of each key."""
        self.run(("SELECT", database))
        return {name: self._describe(name) for name in self.strings("KEYS", "*")}

    def _describe(self, name):
        kind = self.ask("TYPE", name)
        if kind in _READS:
            value = self.ask(_READS[kind][0], name, *_READS[kind][1:])
        else:
            items = self.strings("HGETALL", name)
            value = dict(zip(items[::2], items[1::2], strict=True))
        if kind == b"+stream\r\n":
            value = value, self._stream_state(name)
        return kind, value, round(int(self.ask("PTTL", name)[1:]) / DAY_MS)

    def _stream_state(self, name):
        """Return the IDs, counters and groups of a stream, with idle times in days."""
        state = [self.ask("XINFO", "STREAM", name).split(b"last-generated-id")[1]]
        for group in self._array("XINFO", "GROUPS", name):
            consumers = self._array("XINFO", "CONSUMERS", name, group[1])
            pending = self._array("XPENDING", name, group[1], "-", "+", 2**31)
            state += [group, *(consumer[:4] for consumer in consumers)]
            state += [(*names, round(idle / DAY_MS), count) for *names, idle, count in pending]
        return state

    def _array(self, *command):
        return read_replies(io.BytesIO(self.ask(*command)), 1, AssertionError)[0]

    def fill(self):
        """Write keys of all types and with unusual contents to database 0."""
        self.run(
            "SELECT 0",
            ("SET", b"", b""),
            ("SET", b"\xff\0*", bytes(range(256)), "PX", DAY_MS),
            ("SET", "queue/mail/last~pinned", "no work queue"),
            ("HSET", b"hash\xfe", b"", b"", b"\xff", b"\0"),
            ("RPUSH", "list", "a", "", "a"),
            ("PEXPIRE", "list", 2 * DAY_MS),
            "SADD set 1 2 x",
            "ZADD zset inf high -inf low 0.1 tenth 1e-300 tiny",
            *("XADD stream 1-1 f 1 f 2", "XADD stream 5-0 f 3", "XDEL stream 5-0"),
            "XADD empty MAXLEN 0 7-7 f 1",
            ("RPUSH", "long-list", *(n % 7 for n in range(LONG))),
            ("PEXPIRE", "long-list", 3 * DAY_MS),
            ("SADD", "long-set", *range(LONG)),
            ("HSET", "long-hash", *range(2 * LONG)),
            ("ZADD", "long-zset", "-inf", "low", *(n / 3 for n in range(2 * LONG))),
            *(f"XADD long-stream {n // 3 + 1}-* f {n}" for n in range(LONG)),
            f"XADD long-stream {2**64 - 1}-{2**64 - 1} f last",
            *("XGROUP CREATE long-stream g 0", "XREADGROUP GROUP g ann STREAMS long-stream >"),
        )


@contextmanager
def running_redis(folder, *options, file=None):
    with redis_server(folder, *options, file=file) as port, Server(port) as server:
        yield server


def after_the_copy(monkeypatch, action):
    copy = Transfer.copy
    monkeypatch.setattr(Transfer, "copy", lambda *arguments: (copy(*arguments), action()))


def problems(document):
    """Map each problem code in the output of ``--json`` to the names that it concerns."""
    return {one["code"]: [s["name"] for s in one["subjects"]] for one in document["problems"]}
