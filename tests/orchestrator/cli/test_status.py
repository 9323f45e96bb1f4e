"""The summary of the cache in `status`, and the width of its lines."""

import pytest

from orchestrator.cli.console import Console
from orchestrator.cli.status_table import cache_in_short
from tests.support.views import node, view_of


def summary(*statuses):
    return cache_in_short(view_of(*(node("n1", status=status) for status in statuses)))


def test_a_node_that_joins_knows_no_limit() -> None:
    joining = {"sizes": {"keys": 0, "bytes": 0}}
    member = {"sizes": {"keys": 2, "bytes": 200, "bytes_max": 1 << 20}}

    assert summary(None) == []
    assert summary(joining) == ["cache: 0 keys, 0B"]
    assert summary(joining, member) == ["cache: 2 keys, 200B of 1MiB"]


def test_large_counts_fit_and_hits_say_since_when_they_count() -> None:
    counts = dict.fromkeys(("hits", "misses", "expiries", "evictions"), 123_456_789)
    sizes = {"keys": 1_234_567, "bytes": 1 << 29, "bytes_max": 1 << 30}

    lines = summary({"sizes": sizes, "counts": counts})

    assert lines[1].endswith("(running nodes, since each started)")
    assert max(map(len, lines)) <= 80


@pytest.mark.parametrize(("width", "head"), [(80, "node pid memory"), (14, "node memory")])
def test_a_wide_table_loses_optional_columns(width, head, monkeypatch, capsys) -> None:
    monkeypatch.setenv("COLUMNS", str(width))

    Console("status", as_json=False).table(
        ["node", "pid", "memory"], [["n1", "1234", "30MiB"]], "lrr", optional=("pid", "memory")
    )

    assert capsys.readouterr().out.splitlines()[0].split() == head.split()


def test_long_lines_are_broken_between_words(monkeypatch, capsys) -> None:
    monkeypatch.setenv("COLUMNS", "20")

    Console("status", as_json=False).say_wrapped("  \033[31mn1\033[0m has  expired 5, evicted 7")

    assert capsys.readouterr().out == "  \033[31mn1\033[0m has  expired 5,\n    evicted 7\n"
