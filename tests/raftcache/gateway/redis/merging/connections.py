"""Sends the commands of several Redis connections at once, or one after the other."""

import socket

from tests.raftcache.gateway.tokens import TOKENS
from tests.support.redis_cluster import OK, Cluster, read, run, send


class Gateway(Cluster):
    """A cluster whose connections have roles. A *call* is a connection and its commands."""

    @property
    def state(self):
        return self.gateway._gateway._redis._state

    def connect(self, database=0, protocol=2, role="admin"):
        wire = self._connections.enter_context(self.gateway.wire())
        wire.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        assert run(wire, f"AUTH {TOKENS[role]}; HELLO {protocol}; SELECT {database}")[-1] == OK
        return wire

    def send_together(self, calls):
        """Send from the gateway's thread, so that all commands arrive in one turn of its loop."""
        counts = []

        async def send_all():
            counts.extend(send(*call) for call in calls)

        self.gateway.run(send_all())
        return counts

    def together(self, calls):
        counts = self.send_together(calls)
        return [read(wire, count) for (wire, _), count in zip(calls, counts, strict=True)]

    def one_by_one(self, calls):
        return [[run(wire, part)[0] for part in text.split("; ")] for wire, text in calls]


def as_script(command, name="EVAL"):
    """Return a script that executes a command whose first argument is a key."""
    verb, key, *rest = command.split()
    source = "return redis.pcall(ARGV[1], KEYS[1], unpack(ARGV, 2))"
    return " ".join([f'{name} "{source}" 1', key, verb, *rest])


def expand(random, template):
    """Choose one of the alternatives in each word, such as ``NX|XX|``."""
    return " ".join(random.choice(word.split("|")) for word in template.split())
