"""A pytest plugin: ``--selection`` chooses the tests for a mode of ``bin/test``.

Every test belongs to exactly one of ``default`` and ``remaining``, provided that both runs use the
same number of seeds (tests/support/effort.py).
"""

from collections import Counter

import pytest

from .durations import is_long

SAMPLING_INTERVAL = 5


def pytest_addoption(parser):
    parser.addoption("--selection", choices=SELECTIONS, default="all", help="which tests to run")


@pytest.hookimpl(wrapper=True)  # before other plugins reorder or deselect tests
def pytest_collection_modifyitems(config, items):
    selected = SELECTIONS[config.getoption("selection")](items)
    config.hook.pytest_deselected(items=[item for item in items if item not in selected])
    items[:] = [item for item in items if item in selected]
    return (yield)


def select_quick(items):
    return sample(short_or_marked(items, "smoke"))


def select_default(items):
    candidates = short_or_marked(items, "feature")
    unsampled = {item for item in candidates if not item.get_closest_marker("sampled")}
    return unsampled | sample(candidates)


def select_remaining(items):
    return set(items) - select_default(items)


def short_or_marked(items, marker):
    return [item for item in items if not is_long(item) or item.get_closest_marker(marker)]


def sample(items):
    """Return every fifth case of each test, beginning with its first case."""
    seen = Counter()
    selected = set()
    for item in items:
        test = item.nodeid.partition("[")[0]
        if seen[test] % SAMPLING_INTERVAL == 0:
            selected.add(item)
        seen[test] += 1
    return selected


SELECTIONS = {
    "quick": select_quick,
    "default": select_default,
    "remaining": select_remaining,
    "all": set,
}
