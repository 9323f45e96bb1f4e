"""A node returns freed memory when it is too large, unless that has just proved useless."""

from raftcache.node import memory_release
from raftcache.node.memory_release import GROWTH_BYTES, MemoryRelease

LIMIT = 100 * GROWTH_BYTES


class Process:
    def __init__(self, monkeypatch, used_bytes):
        self.used_bytes = self.resident_bytes = used_bytes
        monkeypatch.setattr(memory_release, "find_malloc_trim", lambda: self._trim)
        monkeypatch.setattr(memory_release, "_resident_bytes", lambda: self.resident_bytes)
        self._release = MemoryRelease()

    def releases_at(self, resident_bytes, limit_bytes=LIMIT):
        self.resident_bytes = resident_bytes
        self._release(limit_bytes)
        return self.resident_bytes < resident_bytes

    def _trim(self):
        self.resident_bytes = self.used_bytes


def test_memory_is_returned_above_the_limit_or_on_demand(monkeypatch):
    process = Process(monkeypatch, used_bytes=0)

    assert not process.releases_at(LIMIT)
    assert process.releases_at(LIMIT + 1)
    assert process.releases_at(1, limit_bytes=0)


def test_a_process_that_needs_more_than_the_limit_tries_again_after_growing(monkeypatch):
    process = Process(monkeypatch, used_bytes=2 * LIMIT)
    assert process.releases_at(2 * LIMIT + 1)

    assert not process.releases_at(2 * LIMIT + GROWTH_BYTES)
    assert process.releases_at(2 * LIMIT + GROWTH_BYTES + 1)
