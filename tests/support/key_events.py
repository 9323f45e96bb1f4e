"""The ways in which the key "a" can change, for tests of calls that wait for a change."""

from collections.abc import Callable
from dataclasses import dataclass

from raftcache.client import Set


@dataclass
class KeyEvent:
    """A change of the key "a". ``cause(blocking_client)`` changes its value from 1 to ``value``."""

    name: str
    cause: Callable
    value: bytes | None = None
    is_bound: bool = False

    def __str__(self):
        return self.name

    def prepare(self, client):
        client.set("a", b"1", bind=self.is_bound)
        client.set("b", b"2")


KEY_EVENTS = [
    KeyEvent("set", lambda client: client.set("a", b"2"), b"2"),
    KeyEvent("txn", lambda client: client.txn(then=[Set("b", b"3"), Set("a", b"2")]), b"2"),
    KeyEvent("incr", lambda client: client.incr("a"), b"2"),
    KeyEvent("append", lambda client: client.append("a", b"0"), b"10"),
    KeyEvent("copy to it", lambda client: client.copy("b", "a"), b"2"),
    KeyEvent("move from it", lambda client: client.copy("a", "b", move=True)),
    KeyEvent("delete", lambda client: client.delete("a")),
    KeyEvent("clear", lambda client: client.clear()),
    KeyEvent("expiry", lambda client: client.expire("a", 0.01)),
    KeyEvent("end of the session", lambda client: client.close(), is_bound=True),
]
