"""Decides when the listeners are told that a watch reaches no node. No I/O."""

import math
from collections.abc import Callable
from dataclasses import dataclass


@dataclass(slots=True)
class WatchOutage:
    """Whether a watch of a client has reached no node for longer than ``timeout_ms``.

    It ends with the next answer to any call of the client, so also if that watch was closed.
    """

    timeout_ms: float = math.inf
    on_change: Callable[[], None] = lambda: None
    is_active: bool = False

    def on_failure(self, since_ms: float | None, now_ms: float) -> float:
        """Record a failed request of a watch. ``since_ms``: the result for its previous failure."""
        if since_ms is None:
            return now_ms
        if now_ms - since_ms <= self.timeout_ms:
            return since_ms
        self._set(is_active=True)
        return now_ms

    def on_answer(self) -> None:
        """Record that the cluster has answered."""
        self._set(is_active=False)

    def _set(self, *, is_active: bool) -> None:
        if is_active != self.is_active:
            self.is_active = is_active
            self.on_change()
