"""What the threads of a run have counted, and the violations that they have found."""

import threading
from collections import Counter

VIOLATIONS_MAX = 20


class Findings:
    """The counters and violations of all threads. The first violation ends the run."""

    def __init__(self) -> None:
        self.violations: list[str] = []
        self.failed = threading.Event()
        self._counts: Counter[str] = Counter()
        self._lock = threading.Lock()

    def count(self, what: str, number: int = 1) -> None:
        """Add to a counter."""
        with self._lock:
            self._counts[what] += number

    def maximum(self, what: str, number: int) -> None:
        """Raise a counter to this number."""
        with self._lock:
            self._counts[what] = max(self._counts[what], number)

    def counts(self) -> Counter[str]:
        """Return a copy of all counters."""
        with self._lock:
            return self._counts.copy()

    def violation(self, text: str) -> None:
        """Record that a guarantee was broken."""
        if len(self.violations) < VIOLATIONS_MAX and text not in self.violations:
            self.violations.append(text)
        self.failed.set()
