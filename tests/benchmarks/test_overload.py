"""The benchmark of overload."""

import json

import pytest

from .scripts import run_benchmark


@pytest.mark.processes
def test_both_kinds_of_clients_are_measured_before_and_after_an_overload(tmp_path):
    quick = ("--clients", "2", "--seconds", "0.05", "--steady-seconds", "0.05")
    overload = ("--overload-clients", "5", "--overload-seconds", "0.05")

    run_benchmark("overload", *quick, *overload, "--only", "nodes", "--out", tmp_path)

    results = json.loads((tmp_path / "overload.json").read_bytes())
    assert [row["work"]["callers"] for row in results] == [2, 2, 4, 5, 4]
    assert all(row["samples"][0]["per_second"] > 0 for row in results)
    assert "### fixed timeout of 50 ms" in (tmp_path / "overload.md").read_text()


@pytest.mark.processes
def test_redis_callers_are_measured_with_and_without_a_timeout(tmp_path):
    quick = ("--redis-callers", "3", "--value-bytes", "100,100000", "--redis-seconds", "0.05")

    run_benchmark("overload", *quick, "--only", "redis", "--out", tmp_path)

    results = json.loads((tmp_path / "overload.json").read_bytes())
    assert [row["work"]["value_bytes"] for row in results] == [100, 100, 100_000, 100_000]
    assert all(row["samples"][0]["per_second"] > 0 for row in results)
