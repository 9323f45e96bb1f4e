"""The claim of an empty directory stays the same until its node has a log."""

import os

import pytest

from raftcache.errors import DirectoryLocked
from raftcache.storage.claim import take_claim
from raftcache.storage.files import OS_FILES


def take(directory, claim, *, is_kept=True):
    taken, lock = take_claim(OS_FILES, str(directory), claim * 32, is_kept=is_kept)
    os.close(lock)
    return taken[0]


def test_a_process_that_starts_again_has_the_same_claim(tmp_path):
    assert [take(tmp_path, claim) for claim in "ab"] == ["a", "a"]


def test_in_memory_node_gets_a_new_claim_on_each_start(tmp_path):
    assert [take(tmp_path, claim, is_kept=False) for claim in "ab"] == ["a", "b"]


def test_a_damaged_claim_is_replaced(tmp_path):
    (tmp_path / "claim").write_bytes(b"\0" * 32)

    assert [take(tmp_path, claim) for claim in "ab"] == ["a", "a"]


def test_two_processes_never_share_a_claim(tmp_path):
    _, lock = take_claim(OS_FILES, str(tmp_path), "a" * 32, is_kept=True)

    with pytest.raises(DirectoryLocked):
        take(tmp_path, "b")
    os.close(lock)
