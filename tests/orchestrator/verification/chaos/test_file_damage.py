"""Damage hits the data of a log or a snapshot, and nothing else."""

import random

import pytest

from orchestrator.errors import BadConfiguration
from orchestrator.verification.chaos.injection.file_damage import BLOCK_BYTES, damage_file
from orchestrator.verification.chaos.parser import parse_scenario
from orchestrator.verification.chaos.scenario import DAMAGE_KINDS
from raftcache.storage.snapshot_file import snapshot_name

DATA = b"x" * (BLOCK_BYTES + 100)


@pytest.mark.parametrize("how", DAMAGE_KINDS)
def test_only_the_newest_snapshot_is_damaged_in_the_chosen_way(tmp_path, how):
    older, newest = (tmp_path / snapshot_name(index, 1) for index in (9, 10))
    older.write_bytes(DATA)
    for seed in range(100):
        newest.write_bytes(DATA)

        words = damage_file(tmp_path, "snapshot", how, random.Random(seed))

        assert newest.name in words
        assert newest.exists() == (how != "delete")
        if how == "flip":
            assert (int.from_bytes(newest.read_bytes()) ^ int.from_bytes(DATA)).bit_count() == 1
        elif how == "zero":
            blocks = {bytes(BLOCK_BYTES) + DATA[BLOCK_BYTES:], DATA[:BLOCK_BYTES] + bytes(100)}
            assert newest.read_bytes() in blocks
        elif how == "truncate":
            assert len(newest.read_bytes()) < len(DATA)
    assert older.read_bytes() == DATA


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("steps: [{at: 1s, kill: n1, how: flip}]", "how: is only allowed with `damage`"),
        (
            "cluster: {storage: {durability: memory}}\nsteps: [{at: 1s, disk: n1, full: true}]",
            "disk: nodes have no files",
        ),
        ("steps: [{at: 1s, stop: n1, file: log}]", "file: is only allowed with `damage`"),
        ("steps: [{at: 1s, damage: n1, file: notes.txt}]", "log.*snapshot"),
        ("steps: [{at: 1s, damage: n1, how: burn}]", "flip.*zero.*truncate.*delete"),
        ("steps: [{at: 1s, damage: gateway}]", "no node is called 'gateway'"),
        ("cluster: {storage: {durability: memory}}\nsteps: [{at: 1s, damage: n1}]", "no files"),
    ],
)
def test_impossible_damage_is_refused_before_the_run(text, problem):
    with pytest.raises(BadConfiguration, match=problem):
        parse_scenario(text.encode())
