"""A pytest plugin: ``--selection`` chooses the tests for a mode of ``bin/test``.

``default`` has the tests of features, completeness and Raft, and the files that ``--mirror`` adds
(tests/support/changes.py). It imports no other test files, because that is expensive too. It leaves
out the tests that are marked with ``is_root``, whoever runs it.

Every test belongs to exactly one of ``default`` and ``remaining``, provided that both runs have the
same ``--mirror`` and the same number of seeds (tests/support/effort.py).
"""

import pytest

from .users import is_root

MARKERS = ("feature", "completeness")
RAFT_TESTS = "tests/raftcache/raft"


def pytest_addoption(parser):
    parser.addoption("--selection", choices=SELECTIONS, default="all", help="which tests to run")
    parser.addoption(
        "--mirror", action="append", default=[], help="add a test file to the default selection"
    )


def pytest_ignore_collect(collection_path, config):
    if config.getoption("selection") == "default" and collection_path.match("test_*.py"):
        is_needed = is_whole_file(collection_path, config) or has_markers(collection_path)
        return None if is_needed else True  # False would overrule --ignore.
    return None


@pytest.hookimpl(wrapper=True)  # before other plugins reorder or deselect tests
def pytest_collection_modifyitems(config, items):
    selected = SELECTIONS[config.getoption("selection")](items, config)
    config.hook.pytest_deselected(items=[item for item in items if item not in selected])
    items[:] = [item for item in items if item in selected]
    return (yield)


def select_default(items, config):
    files = {item.path for item in items}
    whole = {file for file in files if is_whole_file(file, config)}
    marked = set(filter(has_markers, files))
    return {
        item
        for item in items
        if item.path in whole
        or (item.path in marked and any(map(item.get_closest_marker, MARKERS)))
        if is_root.mark not in item.iter_markers()
    }


def select_remaining(items, config):
    return set(items) - select_default(items, config)


def select_all(items, _config):
    return set(items)


def is_whole_file(path, config):
    """Return whether ``default`` has all tests of this file."""
    name = path.relative_to(config.rootpath)
    return name.is_relative_to(RAFT_TESTS) or str(name) in config.getoption("mirror")


def has_markers(path):
    """Return whether a file uses one of ``MARKERS``, without importing the file."""
    text = path.read_bytes()
    return any(f"mark.{marker}".encode() in text for marker in MARKERS)


SELECTIONS = {"default": select_default, "remaining": select_remaining, "all": select_all}
