"""docs/internals/testing.md lists all faults and crash points, and its command runs."""

import re
import shlex

import pytest

from orchestrator.cli import main
from orchestrator.verification.simulation.nemesis.all_faults import KINDS
from orchestrator.verification.simulation.nemesis.crash_points import POINTS
from tests.support.paths import ROOT

PAGE = (ROOT / "docs/internals/testing.md").read_text()


def test_every_point_and_kind_of_fault_is_on_the_page() -> None:
    rows = [line.split("|")[1:3] for line in PAGE.splitlines() if line.startswith("| `")]
    named = {
        f"{subject}.{moment}"
        for subjects, moments in rows
        for subject in re.findall(r"`(\w+)`", subjects)
        for moment in re.findall(r"`(\w+)`", moments)
    }

    assert len(POINTS) >= 40
    assert named == set(POINTS)
    assert {kind for kind in KINDS if f"`{kind}`" not in PAGE} == set()


@pytest.mark.slow
def test_the_command_of_a_smaller_run_can_be_typed(capsys: pytest.CaptureFixture[str]) -> None:
    commands = re.findall(r"^(bin/cluster simulate --seed 83 --with .*)$", PAGE, re.MULTILINE)

    assert len(commands) == 1
    assert main([*shlex.split(commands[0])[1:], "--no-shrink"]) == 0
    assert capsys.readouterr().out.startswith("seed 83, profile swarm: ")
