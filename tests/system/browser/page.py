"""What tests do with the live page. Every wait is for something that the page shows."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Self

from tests.support.waiting import BOUND_S

BOUND_MS = 2_000 * BOUND_S
"""A command starts several programs, which takes long on a busy host."""
FEWER_FRAMES = """{
    const later = setTimeout;
    window.setTimeout = (call, ms, ...rest) => later(call, ms === 20 ? 500 : ms, ...rest);
}"""
"""Raises IDLE_FRAME_MS of page.js. Without a GPU, animating heartbeats takes a whole processor."""
SEEK = """async (share) => {
    const slider = document.querySelector("#slider");
    slider.value = share * slider.max;
    slider.dispatchEvent(new Event("input"));
    do await new Promise(requestAnimationFrame);
    while (document.querySelector("#ring").ariaBusy === "true");
}"""
"""Moves the handle of the time bar to a share of its length."""
COVERED = """() => {
    const BOXES = ".panel, figure, button, input, select, canvas, svg, .badge, .tile, code";
    const clipped = (box, part) => {
        let { left, top, right, bottom } = box;
        for (; part !== document.body; part = part.parentElement) {
            if (getComputedStyle(part).overflow === "visible") continue;
            const limit = part.getBoundingClientRect();
            [left, top] = [Math.max(left, limit.left), Math.max(top, limit.top)];
            [right, bottom] = [Math.min(right, limit.right), Math.min(bottom, limit.bottom)];
        }
        return { left, top, right, bottom };
    };
    const parts = [];
    for (const part of document.querySelectorAll("body *:not(#ring *, #axis, select *)")) {
        if (!part.checkVisibility() || getComputedStyle(part).clipPath !== "none") continue;
        if (part.matches(BOXES)) {
            const box = clipped(part.getBoundingClientRect(), part.parentElement);
            parts.push({ part, node: part, ...box });
        }
        for (const node of part.childNodes) {
            if (node.nodeType !== Node.TEXT_NODE || !node.data.trim()) continue;
            const range = new Range();
            range.selectNode(node);
            const lines = [...range.getClientRects()];
            parts.push(...lines.map((box) => ({ part, node, ...clipped(box, part) })));
        }
    }
    const shared = (a, b, from, to) => Math.min(a[to], b[to]) - Math.max(a[from], b[from]);
    const meet = (a, b) => shared(a, b, "left", "right") > 1 && shared(a, b, "top", "bottom") > 3;
    // The page scrolls behind the time bar, and rows behind the head of their table.
    const layerOf = ({ part }) => part.closest("#time, thead");
    const name = ({ node }) => node.data ?? `${node.tagName}#${node.id}.${node.classList}`;
    const found = parts.flatMap((a, n) => parts.slice(n + 1)
        .filter((b) => meet(a, b) && !a.node.contains(b.node) && layerOf(a) === layerOf(b))
        .map((b) => `${name(a)} / ${name(b)}`));
    if (document.documentElement.scrollWidth > innerWidth) found.push("the page is too wide");
    return found;
}"""
"""Returns the pairs of texts, controls and panels that lie on each other."""

FAILED_REQUEST = "Failed to load resource"


class LivePage:
    """A tab with the live page. At the end, there must have been no errors in it."""

    def __init__(self, browser, address: str, **options: Any) -> None:
        self._context = browser.new_context(**options)
        self._context.set_default_timeout(BOUND_MS)
        self._context.add_init_script(FEWER_FRAMES)
        self.tab = self._context.new_page()
        self.errors: list[str] = []
        """Errors that scripts or the browser have reported."""
        self.allows_failed_requests = False
        """Whether failed requests are no errors. Their reports may arrive until the page closes."""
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

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        """Close the page. Its errors fail a test that has passed otherwise."""
        self._context.close()
        if kind is None:
            is_allowed = self.allows_failed_requests
            errors = [each for each in self.errors if not (is_allowed and FAILED_REQUEST in each)]
            assert not errors, errors

    def _on_message(self, message: Any) -> None:
        if message.type in {"error", "warning"}:
            self.errors.append(message.text)

    def find(self, selector: str, text: str):
        """Return the elements that contain a text."""
        return self.tab.locator(selector, has_text=text)

    def see(self, selector: str, text: str):
        """Wait until an element has a text."""
        found = self.find(selector, text).first
        found.wait_for()
        return found

    def text(self, selector: str) -> str:
        """Return the text of an element."""
        return self.tab.locator(selector).inner_text()

    def open_tab(self, name: str) -> None:
        """Show one of the tabs of the page."""
        self.tab.get_by_role("tab", name=name, exact=True).click()

    @contextmanager
    def holding(self, route: str) -> Iterator[None]:
        """Let the requests for a route of the API wait until the end of the block."""
        held = []
        self.tab.route(f"**/api/v1/{route}", lambda request: held.append(request))  # noqa: PLW0108
        yield
        self.tab.route(f"**/api/v1/{route}", lambda request: request.continue_())
        for request in held:
            request.continue_()

    def button(self, name: str):
        """Return the button with this name."""
        return self.tab.get_by_role("button", name=name, exact=True)

    def node(self, name: str, condition: str | None = None):
        """Return a node in the picture; with a condition, only while it has that."""
        having = "" if condition is None else f'[data-condition="{condition}"]'
        return self.tab.locator(f'#ring [data-node="{name}"]{having}')

    def verdict(self, word: str) -> None:
        """Wait for a verdict."""
        self.tab.locator(f'#verdict[data-verdict="{word}"]').wait_for()

    def leader(self) -> str:
        """Return the name of the leader, when there is one."""
        return self.tab.locator("#ring .node.leads").get_attribute("data-node") or ""

    def choose(self, *names: str) -> None:
        """Select exactly these nodes."""
        self.tab.locator("#ring .node").first.press("Escape")
        for name in names:
            self.node(name).press("Shift+Enter")

    def press(self, verb: str, *names: str) -> None:
        """Select nodes, press the button of a command, and wait until it is done."""
        self.choose(*names)
        self.tab.locator(f'button[data-verb="{verb}"]').click()
        self.finished()

    def finished(self) -> None:
        """Wait until the command that was begun last has succeeded."""
        result = self.tab.locator('#command:is([data-state="done"], [data-state="failed"])')
        assert result.get_attribute("data-state") == "done", result.inner_text()

    def repair(self) -> None:
        """Undo all faults, and wait until the page shows that."""
        self.button("Repair everything").click()
        self.finished()
        self.verdict("ok")
