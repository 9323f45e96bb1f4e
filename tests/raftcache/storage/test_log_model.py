"""The write-ahead log under random operations, compared with a list."""

import re
from random import Random

import pytest

from raftcache.raft.types import Entry, HardState
from raftcache.settings import Durability
from raftcache.storage.recovery import Recovered
from raftcache.storage.wal import Wal
from tests.support.disks import ScriptedDisk, open_handles
from tests.support.effort import scaled

from .builders import DIRECTORY, append, batch, entry, make, reopen
from .snapshots import shelf_of, take

SEGMENT_BYTES = 4096
ROUNDS = 60


class Model:
    """What the log must hold, and in which segments it may be."""

    def __init__(self) -> None:
        self.hard_state = HardState()
        self.entries: list[Entry] = []
        """The whole log, including freed entries. A restart leaves a gap."""
        self.snapshot = (0, 0)
        self.newest_of: dict[int, int] = {1: 0}
        """The last entry that was written to each segment that is there; 0: none that counts."""

    @property
    def last_index(self) -> int:
        """The index of the newest entry, or of what the log begins behind."""
        return self.entries[-1].index if self.entries else self.snapshot[0]

    def replace_from(self, entries: list[Entry]) -> None:
        """Let new entries replace the log from their first index on."""
        self.entries = [one for one in self.entries if one.index < entries[0].index] + entries

    def free(self, index: int) -> bool:
        """Free the oldest segment if it holds nothing behind ``index``.

        Never the last one. Returns whether there are more.
        """
        older = sorted(self.newest_of)[:-1]
        if not older or self.newest_of[older[0]] > index:
            return False
        del self.newest_of[older[0]]
        return len(older) > 1 and self.newest_of[older[1]] <= index


class RandomRun:
    """Applies the random operations of one seed to the log and to the model."""

    def __init__(self, seed: int, durability: Durability) -> None:
        self.random = Random(seed)
        self.disk = ScriptedDisk()
        make(DIRECTORY, self.disk, segment_bytes=SEGMENT_BYTES)
        self.model = Model()
        self.durability: Durability = durability
        self.boots = 1
        self.wal: Wal = self.opened()[0]

    def opened(self) -> tuple[Wal, Recovered]:
        """Open the log as the host's present run would."""
        return reopen(
            DIRECTORY,
            self.disk,
            segment_bytes=SEGMENT_BYTES,
            durability=self.durability,
            boot_id=f"boot-{self.boots}",
        )

    def run(self) -> None:
        """Do a random step, many times over."""
        steps = [self.write, self.write, self.write, self.free, self.restart, self.open_again]
        for _ in range(ROUNDS):
            self.random.choice(steps)()
            assert self.wal.last_index == self.model.last_index
            assert self.segments() == sorted(self.model.newest_of)
        self.open_again()
        for _ in range(2):
            self.wal.close(clean=True)
        assert open_handles(self.disk) == []

    def segments(self) -> list[int]:
        found = (re.fullmatch(r"wal-(\d+)\.seg", name) for name in self.disk.names(DIRECTORY))
        return [int(match[1]) for match in found if match]

    def write(self) -> None:
        """Write a frame of one or several batches; some entries replace others."""
        model, random, batches = self.model, self.random, []
        for _ in range(random.randint(1, 3)):
            before = model.hard_state.current_term
            term = max(1, before + random.choice((0, 0, 0, 1)))
            changes = term > before or random.random() < 0.3
            vote = random.choice((None, "n1#1", "n2#1"))
            first = max(model.snapshot[0], model.last_index - random.choice((0, 0, 1, 3))) + 1
            entries = [
                entry(index, term, data=bytes([index % 256]) * random.choice((0, 5, 500, 1500)))
                for index in range(first, first + random.randint(0, 3))
            ]
            batches.append(batch(*entries, term=term if changes else None, vote=vote))
            if changes:
                model.hard_state = HardState(term, vote)
            if entries:
                model.replace_from(entries)
        append(self.wal, *batches)
        newest = self.segments()[-1]
        model.newest_of.setdefault(newest, 0)
        written = [one.entries[-1].index for one in batches if one.entries]
        if written:
            model.newest_of[newest] = written[-1]
        if random.random() < 0.7:
            self.wal.prepare()

    def free(self) -> None:
        """Take a snapshot somewhere behind the last one, and free what it stands for."""
        model = self.model
        later = [one for one in model.entries if one.index > model.snapshot[0]]
        if later:
            chosen = self.random.choice(later)
            model.snapshot = (chosen.index, chosen.term)
            take(self.disk, *model.snapshot)
            shelf_of(self.disk).retain(1)
        if later or self.random.random() < 0.5:
            index, has_more = model.snapshot[0], True
            while has_more:
                has_more = self.wal.release(index)
                model.newest_of.setdefault(self.segments()[-1], 0)  # Freeing writes a frame.
                assert has_more == model.free(index)
                assert self.segments() == sorted(model.newest_of)

    def restart(self) -> None:
        """Let the log begin anew behind a snapshot that came from another node."""
        if self.random.random() < 0.7:
            return
        model, term = self.model, max(1, self.model.hard_state.current_term)
        model.snapshot = (model.last_index + self.random.randint(1, 5), term)
        model.hard_state = HardState(term)
        model.entries = []
        take(self.disk, *model.snapshot)
        append(self.wal, batch(term=term, base=model.snapshot))
        model.newest_of = dict.fromkeys(self.segments(), 0)

    def open_again(self) -> None:
        """Shut down or crash, reopen the log, and compare it with the model."""
        model, size_bytes = self.model, self.wal.size_bytes
        is_clean = self.random.random() < 0.5
        if is_clean or self.random.random() < 0.5:
            self.wal.close(clean=is_clean)
        if is_clean or self.durability == "fsync":
            self.disk.lose_cache()
            self.boots += 1
        else:
            self.disk.kill_process()
        self.wal, found = self.opened()

        assert found.hard_state == model.hard_state
        assert found.base == model.snapshot
        assert found.entries == [one for one in model.entries if one.index > model.snapshot[0]]
        assert (found.notes, found.torn_bytes) == ([], 0)
        assert self.wal.size_bytes == size_bytes


@pytest.mark.parametrize("part", range(2))
@pytest.mark.parametrize("durability", ["fsync", "os"])
def test_log_matches_a_list_model(part: int, durability: Durability) -> None:
    for seed in range(part, scaled(40), 2):
        try:
            RandomRun(seed, durability).run()
        except Exception as failure:
            failure.add_note(f"RandomRun({seed}, {durability!r}).run()")
            raise
