"""The last lines of a log, and new ones as they come, across rotation."""

import pytest

from orchestrator.hosting.folder.logs import last_lines
from raftcache.common.process.log_tail import LogTail


@pytest.mark.parametrize("count", [0, 1, 2, 3, 4])
@pytest.mark.parametrize("end", ["\n", ""])
def test_exactly_so_many_lines_are_returned(tmp_path, count, end):
    path = tmp_path / "n1.log"
    path.write_text("a\nb\nc" + end)

    assert last_lines(path, count) == ["a", "b", "c"][max(0, 3 - count) :]


def test_lines_longer_than_what_is_read_at_once_are_whole(tmp_path):
    path = tmp_path / "n1.log"
    lines = [letter * 50_000 for letter in "abcd"]
    path.write_text("\n".join(lines) + "\n")

    assert last_lines(path, 3) == lines[1:]
    assert last_lines(tmp_path / "missing", 3) == []


def test_a_log_is_followed_over_every_kind_of_rotation(tmp_path):
    path = tmp_path / "n1.log"
    path.write_text("old\n")
    tail = LogTail(path)
    assert tail.new_lines() == []

    with path.open("a") as file:
        file.write("one\ntw")
    assert tail.new_lines() == ["one"]
    with path.open("a") as file:
        file.write("o\nunfinished")
    assert tail.new_lines() == ["two"]

    path.rename(tmp_path / "n1.log.1")
    assert tail.new_lines() == []
    path.write_text("three\nunfinished again")
    assert tail.new_lines() == ["three"]

    path.write_text("four\n")  # the same file, cut short
    assert tail.new_lines() == ["four"]
    assert tail.new_lines() == []
