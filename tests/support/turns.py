"""A pytest plugin: with ``--turn COMMIT``, slow cases take turns, so that CI ends within an hour.

A case is slow if tests/durations.json lists it, so quick cases and new cases always run. These slow
cases also run in every turn:

- the cases with the previous release;
- one case of each parametrized function;
- the functions without parameters that take less than ``LONG_SECONDS``.

The others are drawn by lot, until they fill ``DRAWN_SECONDS``. The lots depend only on the commit
and the names of the cases, so all workers agree, and a run can be repeated.
"""

import hashlib

import pytest

from tests.released.releases import RELEASES

from .durations import read_durations

LONG_SECONDS = 5
DRAWN_SECONDS = 1_400
"""This sets the length of CI: on two processors, 200 recorded seconds take about a minute."""
FUNCTION_WEIGHT = 3
"""A function without parameters is drawn this many times as often as a further case of a function
that runs anyway."""


def pytest_addoption(parser):
    parser.addoption("--turn", metavar="COMMIT", help="run only the slow cases of this commit")


def pytest_configure(config):
    if config.getoption("turn") is not None:
        config.pluginmanager.register(Turn(config.getoption("turn")))


def choose_left_out(slow, commit, drawn_seconds=DRAWN_SECONDS):
    """Return the cases that wait for another commit. ``slow`` has the seconds of each slow case."""
    cases = sorted(slow, key=lambda case: lot_of(case, commit))
    required = required_cases(cases, slow)
    left_out = set()
    for case in cases:
        if case in required:
            continue
        if slow[case] <= drawn_seconds:
            drawn_seconds -= slow[case]
        else:
            left_out.add(case)
    return left_out


def required_cases(cases, slow):
    """Return the cases that run whatever they cost, among them the first case of each function."""
    required = set(filter(uses_previous_release, cases))
    functions = set(map(function_of, required))
    for case in cases:
        is_long_function = not has_parameters(case) and slow[case] >= LONG_SECONDS
        if not is_long_function and function_of(case) not in functions:
            required.add(case)
            functions.add(function_of(case))
    return required


def lot_of(case, commit):
    """Return a pseudorandom number. Cases with low numbers are drawn first."""
    lot = int.from_bytes(hashlib.sha256(f"{commit} {case}".encode()).digest())
    return lot if has_parameters(case) else lot // FUNCTION_WEIGHT


def uses_previous_release(case):
    """Tell this from the name. A case in tests/released counts unless it names an older release."""
    return RELEASES[-1] in case or (
        case.startswith("tests/released/") and not any(release in case for release in RELEASES)
    )


def function_of(case):
    return case.partition("[")[0]


def has_parameters(case):
    return function_of(case) != case


class Turn:
    """Deselects the cases that wait, and reports their number."""

    def __init__(self, commit):
        self._commit = commit
        self._summary = None

    @pytest.hookimpl(trylast=True)  # Only the cases that are still selected are drawn.
    def pytest_collection_modifyitems(self, config, items):
        recorded = read_durations(config)
        slow = {item.nodeid: recorded[item.nodeid] for item in items if item.nodeid in recorded}
        left_out = choose_left_out(slow, self._commit)
        config.hook.pytest_deselected(items=[item for item in items if item.nodeid in left_out])
        items[:] = [item for item in items if item.nodeid not in left_out]
        self._summary = (
            f"--turn {self._commit} left out {len(left_out):,} of {len(slow):,} slow cases; "
            "`bin/test --all` runs them."
        )
        if hasattr(config, "workeroutput"):
            config.workeroutput["turn"] = self._summary

    @pytest.hookimpl(optionalhook=True)
    def pytest_testnodedown(self, node):
        """With xdist, only the workers collect. A worker that has crashed has no output."""
        self._summary = getattr(node, "workeroutput", {}).get("turn", self._summary)

    @pytest.hookimpl(trylast=True)
    def pytest_terminal_summary(self, terminalreporter):
        if self._summary:
            terminalreporter.section("turns")
            terminalreporter.line(self._summary)
