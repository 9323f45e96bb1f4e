"""The live page shows data from before it was opened."""

import pytest

from tests.support.waiting import wait_until

from .page import SEEK, LivePage

pytestmark = pytest.mark.processes


def test_the_page_shows_what_was_sampled_before_it_was_opened(page: LivePage) -> None:
    """Backdate a real sample by 40 minutes, so that the page cannot have received it live."""
    path = "api/v1/events/last-hour"

    def sample() -> list[dict]:
        events = page.tab.evaluate("async (path) => (await fetch(path)).json()", path)
        pairs = zip(events[::2], events[1::2], strict=True)
        return next((list(pair) for pair in pairs if pair[0]["leader"] and pair[1]["nodes"]), [])

    wait_until(sample, "the gateway has sampled a leader")
    health, load = ({**event, "t_ms": event["t_ms"] - 40 * 60_000} for event in sample())
    page.tab.route(f"**/{path}", lambda route: route.fulfill(json=[health, {**load, "keys": 777}]))
    page.tab.reload()
    page.see("#summary", "leads in term")

    def shows_the_sample() -> bool:
        page.tab.evaluate(SEEK, 0)
        return page.find("figure .values", "keys 777").count() > 0

    wait_until(shows_the_sample, "the charts begin with the sample")
    page.see("#summary", health["summary"])
    page.see("#log text", "not recorded")
