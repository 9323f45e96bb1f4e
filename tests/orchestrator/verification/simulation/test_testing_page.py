"""The command of docs/internals/testing.md runs."""

import re
import shlex

import pytest

from orchestrator.cli import main
from tests.support.paths import ROOT

PAGE = (ROOT / "docs/internals/testing.md").read_text()


@pytest.mark.slow
def test_the_command_of_a_smaller_run_can_be_typed(capsys: pytest.CaptureFixture[str]) -> None:
    commands = re.findall(r"^(bin/cluster simulate --seed 83 --with .*)$", PAGE, re.MULTILINE)

    assert len(commands) == 1
    assert main([*shlex.split(commands[0])[1:], "--no-shrink"]) == 0
    assert capsys.readouterr().out.startswith("seed 83, profile swarm: ")
