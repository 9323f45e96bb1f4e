"""How the comparison of versions counts disk writes and memory."""

import mmap
import os
from unittest.mock import Mock

import pytest

from benchmarks.cli import main
from benchmarks.commands.against import print_table
from benchmarks.peers.resting_data import finish_snapshots
from benchmarks.peers.usage import peak_bytes, reset_peak, written_bytes
from benchmarks.peers.work import Sample, Work
from raftcache.settings import MIB
from tests.support.skips import needs_linux


def sample(**usage):
    return Sample(100, 1, 1, 1, 1, server_us=50, operations=100, **usage)


def test_a_snapshot_in_one_round_of_three_shows_in_the_table(capsys):
    usual = sample(written_bytes=1_000, peak_bytes=100 * MIB)
    with_snapshot = sample(written_bytes=28_000, peak_bytes=150 * MIB)

    print_table(Work("set", 1, 1), {"new": [usual, with_snapshot, usual], "old": [usual] * 3})

    assert [" ".join(row.split()) for row in capsys.readouterr().out.splitlines()[1:]] == [
        "ratio to old 1.00 [1.00-1.00] 1.00 [1.00-1.00] 10.00 1.50",
        "new 100 50.0 us 100 B 150 MiB",
        "old 100 50.0 us 10 B 100 MiB",
    ]


def test_a_snapshot_that_outlasts_the_load_is_counted(monkeypatch):
    counts = Mock(side_effect=[MIB, 2 * MIB, 5 * MIB, 5 * MIB + 8])
    monkeypatch.setattr("benchmarks.peers.resting_data.written_bytes", counts)

    assert finish_snapshots(Mock(), 0.001) == 4 * MIB


@needs_linux
def test_writes_to_files_are_counted(tmp_path):
    before = written_bytes([os.getpid()])

    (tmp_path / "file").write_bytes(bytes(MIB))

    assert written_bytes([os.getpid()]) - before >= MIB


@needs_linux
def test_freed_memory_counts_for_the_peak_until_it_is_reset():
    with mmap.mmap(-1, 32 * MIB) as memory:
        memory[:: mmap.PAGESIZE] = bytes(len(memory) // mmap.PAGESIZE)
    peak = peak_bytes(os.getpid())

    reset_peak(os.getpid())

    assert peak - peak_bytes(os.getpid()) > 16 * MIB


@pytest.mark.parametrize("options", ["5", "0x1", "1x0", "1x1048577", "1x1 --client blocking"])
def test_unusable_resting_data_is_refused(options, capsys):
    with pytest.raises(SystemExit, match="2"):
        main(["against", "HEAD", "--beside", *options.split()])

    assert "--beside" in capsys.readouterr().err.splitlines()[-1]
