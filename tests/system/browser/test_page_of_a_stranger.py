"""The live page in the browser of a local user who has no access."""

import pytest

from raftcache.common.system.local_users import LocalUsers, Refusal
from tests.support.gateway import gateway_with_store
from tests.support.users import OTHER

from .page import LivePage

pytestmark = pytest.mark.processes


def test_the_page_shows_the_reason(browser, monkeypatch) -> None:
    monkeypatch.setattr(LocalUsers, "is_checking", True)
    monkeypatch.setattr(LocalUsers, "refusal_of", lambda *_: Refusal(OTHER))
    with gateway_with_store() as gateway:
        page = LivePage(browser, f"http://127.0.0.1:{gateway.port}/")
        page.tab.goto(page.address)
        page.see("#connection", "no access")
        page.see("#summary", f"the user {OTHER} has no access")
        page.see("#summary", f"users: [{OTHER}]")
        page.tab.context.close()
