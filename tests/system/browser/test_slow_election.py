"""The live page during an election that backs off."""

import pytest

from tests.support.shell import Shell

from .page import LivePage

pytestmark = pytest.mark.processes


def test_the_page_says_why_the_election_timers_have_grown(page: LivePage, shell: Shell) -> None:
    leader = page.leader()
    stalled = next(name for name in ("n1", "n2") if name != leader)
    assert shell("disk", stalled, "--delay", "60s")[0] == 0
    assert shell("kill", leader, "--no-wait")[0] == 0

    page.see("#caption", "the timers have grown")
    page.repair()

    assert "timers" not in page.text("#caption")
