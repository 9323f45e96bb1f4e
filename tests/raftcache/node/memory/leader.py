"""A leader's quota with a real store. The test decides when entries are applied."""

from types import SimpleNamespace
from unittest.mock import Mock

from msgspec.structs import replace

from raftcache.node.memory.evictor import Evictor
from raftcache.node.memory.key_usage import KeyUsage
from raftcache.node.memory.quota import Quota
from raftcache.operations import REDIS_PREFIXES
from raftcache.settings import LimitSettings
from raftcache.store.model import commands as c
from tests.raftcache.store.elements import Store
from tests.raftcache.store.snapshots import at

SIZE = 1_000
JOBS = REDIS_PREFIXES[1]
EMPTY = Store().machine


def put(key, size=SIZE):
    """Return a write of a key that takes exactly this much memory."""
    return c.Set(key, bytes(size - c.Set(key, b"").growth(EMPTY)))


class Leader:
    """A real store with the keys 0, 1, 2 and so on, in a cache with room for eight keys."""

    def __init__(self, keys=8, **settings):
        usual = {"cache_bytes": 8 * SIZE, "eviction": "none", "never_evict": (JOBS.decode(),)}
        limits = LimitSettings(**usual | {"max_job_percent": 100} | settings)
        self.store = Store().machine
        self.store.keyspace.table.protect(limits.protected_prefixes, keys_max=1)
        at(self.store, 1, *[put(b"%d" % number) for number in range(keys)])
        self.node = node = Mock(store=self.store, limits=limits, server_id="n1", now_ms=0)
        node.raft.current_term, node.outbox.refusals = 1, ()
        node.raft.state.log.last_index = self.store.last_applied
        self.quota = Quota(node, Evictor(node, KeyUsage(node)), lambda: 0)
        self.ledger = self.quota.ledger
        self.entries = []

    def propose(self, commands):
        self.entries.append(commands)
        self.node.raft.state.log.last_index += 1
        return self.node.raft.state.log.last_index

    def offer(self, *commands, kind=None, op="set", frame=bytes(SIZE)):
        """Propose one entry, and return what has happened to each write."""
        arguments = {"job_write": kind}
        writes = [
            Mock(frame=frame, request=SimpleNamespace(command=command, op=op, arguments=arguments))
            for command in commands
        ]
        evictions, admitted = self.quota.admit(writes)
        if entry := [*evictions, *(write.request.command for write in admitted)]:
            self.ledger.on_proposed(self.propose(entry))
        outcomes = dict.fromkeys(admitted, "admitted") | dict.fromkeys(
            self.quota.end_turn(), "waits"
        )
        return " ".join(outcomes.get(write, "refused") for write in writes)

    def apply(self):
        at(self.store, 1, *self.entries.pop(0))

    def begin_entry(self):
        self.ledger.begin_entry()
        return self.ledger

    def set_limit(self, cache_bytes):
        self.node.limits = replace(self.node.limits, cache_bytes=cache_bytes)
