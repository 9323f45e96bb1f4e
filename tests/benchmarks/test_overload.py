"""The overload benchmark stores what it has measured, as the comparison does."""

import subprocess
import sys
from pathlib import Path

import msgspec
import pytest

from tests.support.paths import ROOT

BENCHMARKS = ROOT / "benchmarks"


@pytest.mark.processes
def test_both_kinds_of_clients_are_measured_before_and_after_an_overload(tmp_path: Path) -> None:
    quick = ("--clients", "1,2", "--seconds", "0.2", "--steady-seconds", "0.2")
    overload = ("--overload-clients", "5", "--overload-seconds", "0.2", "--out", str(tmp_path))
    command = [sys.executable, "-P", str(BENCHMARKS / "overload.py"), *quick, *overload]
    done = subprocess.run(command, capture_output=True, text=True, check=False)

    assert done.returncode == 0, done.stderr
    results = msgspec.json.decode((tmp_path / "overload.json").read_bytes())
    assert [row["work"]["callers"] for row in results] == [1, 2, 1, 2, 4, 5, 4]
    assert all(row["samples"][0]["per_second"] > 0 for row in results)
    assert "### fixed timeout of 50 ms" in (tmp_path / "overload.md").read_text()
    assert (tmp_path / "overload.svg").read_text().count("<rect") == 1 + len(results)
