"""What tests do with the live page. Every wait is for something that the page shows."""

from types import TracebackType
from typing import TYPE_CHECKING, Any, Self

from tests.orchestrator.shell import BOUND_S

if TYPE_CHECKING:
    from playwright.sync_api import Browser, Locator

BOUND_MS = 4_000 * BOUND_S
"""A command starts several programs, which takes long on a busy host."""


class LivePage:
    """A tab with the live page. At the end, there must have been no errors in it."""

    def __init__(self, browser: "Browser", address: str, **options: Any) -> None:
        self._context = browser.new_context(**options)
        self._context.set_default_timeout(BOUND_MS)
        self.tab = self._context.new_page()
        self.errors: list[str] = []
        """Errors that scripts or the browser have reported."""
        self.requests: list[str] = []
        self.tab.on("pageerror", lambda error: self.errors.append(str(error)))
        self.tab.on("console", self._on_message)
        self.tab.on("request", lambda request: self.requests.append(request.url))
        self.address = address

    def __enter__(self) -> Self:
        """Open the page, and wait until it shows the cluster."""
        self.tab.goto(self.address)
        self.see("#summary", "leads in term")
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        """Close the page. Its errors fail a test that has passed otherwise."""
        self._context.close()
        if error is None:
            assert self.errors == []

    def _on_message(self, message: Any) -> None:
        if message.type in {"error", "warning"}:
            self.errors.append(message.text)

    def find(self, selector: str, text: str) -> "Locator":
        """Return the elements that contain a text."""
        return self.tab.locator(selector, has_text=text)

    def see(self, selector: str, text: str) -> "Locator":
        """Wait until an element has a text."""
        found = self.find(selector, text).first
        found.wait_for()
        return found

    def text(self, selector: str) -> str:
        """Return the text of an element."""
        return self.tab.locator(selector).inner_text()

    def node(self, name: str) -> "Locator":
        """Return a node in the picture."""
        return self.tab.locator(f'#ring .node[aria-label^="{name}:"]')

    def leader(self) -> str:
        """Return the name of the leader, when there is one."""
        found = self.tab.locator("#ring .node.leader")
        found.wait_for()
        return (found.get_attribute("aria-label") or "").partition(":")[0]

    def choose(self, *names: str) -> None:
        """Choose exactly these nodes."""
        for chip in self.tab.locator(".chip").all():
            is_wanted = chip.inner_text() in names
            if (chip.get_attribute("aria-pressed") == "true") != is_wanted:
                chip.click()

    def press(self, verb: str, *names: str) -> None:
        """Choose nodes, press the button of a command, and wait until it is done."""
        self.choose(*names)
        self.tab.locator(f'button[data-verb="{verb}"]').click()
        self.finished(verb)

    def finished(self, verb: str) -> None:
        """Wait until a command has succeeded."""
        result = self.tab.locator("#command", has_text=verb).filter(has_not_text="…")
        result.wait_for()
        assert result.inner_text().endswith("done"), result.inner_text()
