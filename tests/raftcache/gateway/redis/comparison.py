"""Sends the same random commands to redis-server and to a gateway, and compares all replies."""

import io
from contextlib import ExitStack, closing

from tests.support.redis_gateway import Wire

from .random_commands import TIME_STEP_S

CONNECTIONS = 3
TIMES = {b"TTL": 1, b"PTTL": 1000, b"EXPIRETIME": 1, b"PEXPIRETIME": 1000}
CALL = b"redis.setresp(tonumber(ARGV[1])) return redis.pcall(unpack(ARGV, 2))"
"""A script whose arguments are the RESP version and the command to call."""

UNORDERED = {
    **dict.fromkeys([b"KEYS", b"HKEYS", b"HVALS"], 1),
    **dict.fromkeys([b"SMEMBERS", b"SDIFF", b"SINTER", b"SPOP", b"SUNION"], 1),
    b"HGETALL": 2,
}
SCANS = {b"SCAN": 1, b"HSCAN": 2, b"SSCAN": 1, b"ZSCAN": 2}
"""Maps each scan command to the number of reply items per element. The elements are unordered."""
RANDOM = {b"RANDOMKEY", b"HRANDFIELD", b"SRANDMEMBER", b"ZRANDMEMBER"}
"""Commands with random results. Only the structure of their replies is compared."""


def parsed(stream):
    """Read a reply, and return its exact bytes.

    An array, set or map is returned as a list of its header line and its items.
    """
    line = stream.readline()
    if line[:1] in b"*~%" and (count := int(line[1:])) >= 0:
        return [line, *(parsed(stream) for _ in range(count * (2 if line[:1] == b"%" else 1)))]
    return line + (stream.read(int(line[1:]) + 2) if line[:1] == b"$" and b"-" not in line else b"")


def in_order(reply, width):
    head, *items = reply
    return [head, *sorted(items[start : start + width] for start in range(0, len(items), width))]


def shape_of(reply):
    if isinstance(reply, list):
        return [reply[0], *map(shape_of, reply[1:])]
    return reply[:1] if reply[:1] in b"$," and reply != b"$-1\r\n" else reply


def in_steps(milliseconds, start_s=0):
    return round((int(milliseconds[1:]) / 1000 - start_s) / TIME_STEP_S)


def pending_entries(reply, start_s=0):
    """Round the time of each pending entry, which precedes its number of deliveries."""
    return [[*rest, in_steps(time, start_s), count] for *rest, time, count in reply[1:]]


def stream_information(reply, start_s):
    """Round the times in a reply to XINFO, and leave out the sizes of Redis' radix tree."""
    head, *items = reply
    if all(isinstance(item, list) for item in items):
        return [head, *(stream_information(item, start_s) for item in items)]
    fields = []
    for encoded, value in zip(items[::2], items[1::2], strict=True):
        match encoded.split()[1], value:
            case b"groups" | b"consumers", list():
                fields.append((encoded, stream_information(value, start_s)))
            case b"pending", list():
                fields.append((encoded, pending_entries(value, start_s)))
            case b"idle", _:
                fields.append((encoded, in_steps(value)))
            case b"seen-time", _:
                fields.append((encoded, in_steps(value, start_s)))
            case b"radix-tree-keys" | b"radix-tree-nodes", _:
                fields.append((encoded, value[:1]))
            case _:
                fields.append((encoded, value))
    return [head, *fields]


def comparable(reply, command, queued, start_s):
    """Normalize the parts of a reply that may vary: undefined order, random choices and times."""
    name = (command[4] if command[1:2] == [CALL] else command[0]).upper()
    if name in RANDOM:
        return shape_of(reply)
    if isinstance(reply, list):
        if name == b"EXEC":
            return [comparable(*pair, [], start_s) for pair in zip(reply[1:], queued, strict=True)]
        if name == b"XINFO":
            return stream_information(reply, start_s)
        if name == b"XPENDING" and all(isinstance(item, list) for item in reply[1:]):
            return pending_entries(reply)
        if name in SCANS:
            return [reply[1], in_order(reply[2], SCANS[name])]
        return in_order(reply, UNORDERED[name]) if name in UNORDERED else reply
    if name in TIMES and reply[:1] == b":" and int(reply[1:]) >= 0:
        seconds = int(reply[1:]) // TIMES[name] - (start_s if b"TIME" in name else 0)
        return round(seconds / TIME_STEP_S)
    return reply


class Connection:
    def __init__(self, port, protocol, start_s):
        self.wire, self.start_s, self.queued = Wire(port), start_s, []
        self.wire.ask("HELLO", protocol)
        self.wire.ask("FLUSHALL")

    def ask(self, command):
        return self.ask_all([command])[0]

    def ask_all(self, commands):
        return list(map(self._comparable, commands, self.wire.ask_all(commands)))

    def _comparable(self, command, data):
        reply = parsed(io.BytesIO(data))
        result = comparable(reply, command, self.queued, self.start_s)
        if reply == b"+QUEUED\r\n":
            self.queued.append(command)
        # MULTI and DISCARD reply with OK.
        elif command[0].upper() == b"EXEC" or reply == b"+OK\r\n":
            self.queued = []
        return result

    def close(self):
        self.wire.close()


class Comparison(ExitStack):
    """Compares the replies of two initially empty servers, over several connections to each."""

    def __init__(self, our_port, their_port, protocol, commands):
        super().__init__()
        self._commands = commands
        self._history = []
        self._pairs = [
            [
                self.enter_context(closing(Connection(port, protocol, commands.start_s)))
                for port in (our_port, their_port)
            ]
            for _ in range(CONNECTIONS)
        ]

    def run(self, steps, *, pipeline=1):
        """Send random commands, up to ``pipeline`` at once."""
        random = self._commands.random
        for _ in range(steps):
            number = random.randrange(CONNECTIONS)
            if self._pairs[number][1].queued and random.random() < 0.3:
                self.send([[b"EXEC"]], number)
                continue
            count = random.randint(1, pipeline)
            self.send([command for _ in range(count) for command in self._commands.next()], number)

    def end_transactions(self):
        """Discard the open transaction and the watched keys of every connection."""
        for number in range(CONNECTIONS):
            self.send([[b"DISCARD"], [b"UNWATCH"]], number)

    def send(self, commands, number=0):
        """Send commands as a pipeline over one of the connections."""
        ours, theirs = (connection.ask_all(commands) for connection in self._pairs[number])
        for command, our_reply, their_reply in zip(commands, ours, theirs, strict=True):
            self._history.append(f"{number}: {command}")
            assert our_reply == their_reply, "\n".join(
                [*self._history[-40:], f"ours: {our_reply}", f"Redis: {their_reply}"]
            )
