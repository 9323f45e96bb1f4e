"""RESULTS.md is up to date: the tests that it names exist, and notice their bugs."""

import shlex

import pytest

from tests.support.paths import ROOT

from .catalogue import BUGS, bug_named
from .pytest_server import PytestServer
from .results_page import noted_tests

TESTS = noted_tests()


@pytest.mark.completeness
def test_every_bug_has_a_row_that_names_a_test():
    assert set(TESTS) == {bug.name for bug in BUGS}


@pytest.mark.completeness
def test_every_named_test_exists():
    """After renaming or moving a test, update its rows."""

    def exists(test):
        path, _, name = test.partition("::")
        file = ROOT / "tests" / path
        return file.exists() and f"def {name}(" in file.read_text()

    assert [test for test in TESTS.values() if not exists(test)] == []


@pytest.fixture(scope="module")
def server():
    with PytestServer() as running:
        yield running


@pytest.mark.processes
def test_a_bug_does_not_affect_the_next_run(server):
    name = "votes twice in a term"
    unrelated = next(bug for bug in BUGS if bug.area == "gateway")

    assert server.run_tests(bug_named(name), f"tests/{TESTS[name]}") == TESTS[name]
    assert server.run_tests(unrelated, f"tests/{TESTS[name]}") == ""


@pytest.mark.processes
@pytest.mark.parametrize(
    "name", [bug.name for bug in BUGS], ids=lambda name: name.replace(" ", "_")
)
def test_bug_is_noticed_by_its_test(server, name):
    failed = server.run_tests(bug_named(name), f"tests/{TESTS[name]}")

    assert failed == TESTS[name], (
        "The test in RESULTS.md does not notice this bug. To repeat this and look for another "
        f"test, run: bin/test --bugs -- --seeds 0 --only {shlex.quote(name)}"
    )
