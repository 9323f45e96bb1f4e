"""The live page says whether slow motion is on."""

import pytest

from tests.support.shell import SMALL_LOG, cluster_in

from .page import LivePage

pytestmark = pytest.mark.processes

YAML = SMALL_LOG + "base_port: auto\nnodes: 1\ngateway: {http: auto}\n"


@pytest.mark.parametrize(("slow", "badge"), [("1", "[hidden]"), ("2", ":not([hidden])")])
def test_the_badge_is_shown_only_in_slow_motion(browser, tmp_path, slow, badge):
    with (
        cluster_in(tmp_path, YAML, "--slow", slow) as shell,
        LivePage(browser, shell.document("up")["page"]) as page,
    ):
        page.see(f"#verdict:has(#slow-badge{badge})", "OK")
