"""Two versions are compared in alternating runs."""

import re
import subprocess
import sys

import pytest

from tests.support.paths import ROOT

pytestmark = [
    pytest.mark.processes,
    pytest.mark.skipif(not (ROOT / ".git").exists(), reason="this copy has no commits"),
]


def against(*arguments: str) -> "subprocess.CompletedProcess[str]":
    command = [sys.executable, "-P", str(ROOT / "benchmarks" / "against.py"), *arguments]
    return subprocess.run(command, capture_output=True, text=True, check=False)


@pytest.mark.parametrize(
    ("client", "mixes"), [("req", ["set"]), ("async", ["set", "get"]), ("blocking", ["cache"])]
)
def test_the_ratios_are_printed_with_their_spread(client: str, mixes: list[str]) -> None:
    quick = ("--seconds", "1", "--rounds", "2", "--callers", "2", "--client", client)
    done = against("HEAD", "--mix", ",".join(mixes), *quick)

    assert done.returncode == 0, done.stderr
    _, *rows = done.stdout.splitlines()
    assert [row.split("  ")[0] for row in rows] == [f"{mix}, 2" for mix in mixes]
    assert all(len(re.findall(r"\d+\.\d+ \[\d+\.\d+-\d+\.\d+\]", row)) == 2 for row in rows)


def test_a_commit_that_does_not_exist_is_named() -> None:
    done = against("no-such-commit")

    assert done.returncode == 1
    assert "no commit 'no-such-commit'" in done.stderr
    assert "Traceback" not in done.stderr
