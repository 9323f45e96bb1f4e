"""Results so far, in a file: an interrupted search continues from there.

Each result is marked with the code that it was found with, and holds for that code only.
"""

import hashlib
from functools import cache
from pathlib import Path

import msgspec

from .bug import Bug
from .hunt import ROOT, Catch
from .report import Found
from .results_page import noted_tests

SEED_CODE = (
    "raftcache",
    "orchestrator/verification/simulation",
    "orchestrator/verification/checker",
)
"""The code on which a run of a seed depends."""


class Known(msgspec.Struct, kw_only=True):
    """The results for one bug."""

    bug: str
    """The hash of its edits."""
    code: str = ""
    """The hash of the code that the seeds were run with."""
    tried: int = 0
    """Seeds 1 to this one were run."""
    broken: str = ""
    """How the last of them failed."""
    test_code: str = ""
    """The hash of the code that the tests were run with."""
    test: str = ""
    """The first test that failed."""


class Ledger:
    """The results for all bugs.

    Args:
        path: the file; None: keep them in memory.
        older: use results found with other code as well.
    """

    def __init__(self, path: Path | None, *, older: bool = False) -> None:
        self._path = path
        self._older = older
        self._known: dict[str, Known] = {}
        self._noted_tests = noted_tests()
        if path is not None and path.exists():
            self._known = msgspec.json.decode(path.read_bytes(), type=dict[str, Known])

    def of(self, bug: Bug) -> Known:
        """Return the results for a bug, without those of other code."""
        edits = _digest(repr(bug.edits).encode())
        known = self._known.get(bug.name)
        if known is None or known.bug != edits:
            known = Known(bug=edits, test=self._noted_tests.get(bug.name, ""))
            self._known[bug.name] = known
        if known.code != code_digest() and not self._older:
            known.tried, known.broken = 0, ""
        return known

    def found(self, bug: Bug) -> Found:
        """Return the results for a bug as they are reported."""
        known = self.of(bug)
        return Found(bug, known.tried, known.broken, known.test if self.has_tests(bug) else "")

    def has_tests(self, bug: Bug) -> bool:
        """Tell whether the tests were run with this bug."""
        known = self.of(bug)
        return known.test_code == code_digest() or (self._older and known.test_code != "")

    def add_seeds(self, bug: Bug, last: int, catch: Catch) -> None:
        """Save the result of the seeds up to ``last``."""
        known = self.of(bug)
        known.code, known.tried, known.broken = code_digest(), catch.seed or last, catch.failure
        self._save()

    def add_tests(self, bug: Bug, test: str) -> None:
        """Save the result of the tests."""
        known = self.of(bug)
        known.test_code, known.test = code_digest(), test
        self._save()

    def _save(self) -> None:
        if self._path is not None:
            written = self._path.with_suffix(".tmp")
            written.write_bytes(msgspec.json.encode(self._known))
            written.rename(self._path)


@cache
def code_digest() -> str:
    """Return a hash of the code on which a run of a seed depends."""
    files = sorted(path for name in SEED_CODE for path in (ROOT / name).rglob("*.py"))
    return _digest(b"".join(path.read_bytes() for path in files))


def _digest(data: bytes) -> str:
    return hashlib.blake2b(data, digest_size=6).hexdigest()
