"""The results of the planted bugs: a line for each, a summary, and RESULTS.md."""

from collections.abc import Sequence
from statistics import median
from typing import Final, NamedTuple

from orchestrator.verification.simulation.run import SWARM

from .bug import Bug

_HEAD: Final = """\
# Seeded bugs

Written by `bin/test --bugs -- --write`. Each bug is a small change of the code. The simulator runs
seeds 1, 2, 3 and so on until one fails; *seeds* is their number, with the profile if it is not the
default one. With `--older`, results of earlier runs are kept, so rows may stem from different
commits, and the messages of older rows may have changed since.
"""

_NAME_WIDTH: Final = 52


class Found(NamedTuple):
    """A bug, and what noticed it."""

    bug: Bug
    seeds: int
    """How many seeds were run."""
    broken: str
    """How the last of them failed; empty when all passed."""
    test: str
    """The first test that failed; empty when all passed, or none was run."""

    @property
    def is_missed(self) -> bool:
        """Tell whether nothing noticed the bug."""
        return not (self.broken or self.test)


def row(found: Found) -> str:
    """Return a line for the result of the simulator."""
    failure = found.broken or "no seed"
    return f"{found.seeds:6,}  {found.bug.name[:_NAME_WIDTH]:{_NAME_WIDTH}}  {failure}"


def row_of_tests(found: Found) -> str:
    """Return a line for the result of the tests."""
    test = found.test or ("no test" if found.broken else "NOT NOTICED")
    return f"        {found.bug.name[:_NAME_WIDTH]:{_NAME_WIDTH}}  {test}"


def verdict(everything: Sequence[Found]) -> list[str]:
    """Return a summary, in sentences."""
    by_seeds = [found.seeds for found in everything if found.broken]
    by_tests = [found for found in everything if found.test]
    missed = [found for found in everything if found.is_missed]
    lines = [f"{len(everything)} bugs planted, {len(everything) - len(missed)} noticed"]
    if by_seeds:
        lines.append(
            f"{len(by_seeds)} by the simulator: after {median(by_seeds):g} seeds (median), "
            f"{max(by_seeds):,} at the most"
        )
    if by_tests:
        alone = sum(not found.broken for found in by_tests)
        lines.append(f"{len(by_tests)} by tests, {alone} of them by tests alone")
    return [*lines, *(f"NOT NOTICED in {one.seeds:,} seeds: {one.bug.name}" for one in missed)]


def page(everything: Sequence[Found]) -> str:
    """Return RESULTS.md: the summary, and a table of all bugs."""
    lines = [
        _HEAD,
        *(f"{line}.  " for line in verdict(everything)),
        "",
        "| bug | seeds | noticed by the simulator | noticed by a test |",
        "| --- | ---: | --- | --- |",
    ]
    for found in everything:
        seeds = f"{found.seeds:,}" if found.broken else f"over {found.seeds:,}"
        seeds = seeds if found.seeds else "not run"
        cells = (
            found.bug.name,
            seeds if found.bug.world == SWARM else f"{seeds} {found.bug.world}",
            found.broken,
            f"`{found.test}`" if "::" in found.test else found.test,
        )
        lines.append("| " + " | ".join(cell.replace("|", "\\|") for cell in cells) + " |")
    return "\n".join([*lines, ""])
