"""One small collection of each type, written and read with the native protocol."""

import msgspec

from raftcache.store.collections.actions import AddEntry, Push, Put, PutScores, Ranks, Slice

_ENTRY = msgspec.msgpack.encode([b"field", b"\xff"])
ACTIONS = {
    "list": [Push([b"b", b"\xff"])],
    "hash": [Put([b"a", b"\xff"], [b"", b"1"])],
    "set": [Put([b"", b"\xff"])],
    "zset": [PutScores([b"a", b"b"], [0.1, float("-inf")])],
    "stream": [AddEntry(_ENTRY, 5, 0), AddEntry(b"no fields", 2**64 - 1, 1)],
}
"""For each type, the actions that create a collection with two elements."""


def write(ask, key, kind, actions=None):
    """Apply actions. ``ask`` takes the name and the fields of a request, and returns the reply."""
    for action in actions or ACTIONS[kind]:
        reply = ask("collection", key=key, type=kind, action=action)
        assert reply["ok"], reply


def read(ask, key):
    """Return the type, the elements and the last ID of a collection."""
    reply = ask("collection_read", key=key, action=Slice(Ranks()))
    return [reply[name] for name in ("collection_type", "members", "values", "scores", "last_id")]
