"""A pytest plugin: ``--selection`` chooses the tests for a mode of ``bin/test``.

``default`` has the tests with one of ``MARKERS``, the tests that notice the seeded bugs, and the
short tests in ``UNIT_TESTS``. It imports no other test files, because that is expensive too.
It leaves out the tests that are marked with ``is_root``, whoever runs it.

Every test belongs to exactly one of ``default`` and ``remaining``, provided that both runs use the
same number of seeds (tests/support/effort.py).
"""

from collections import Counter
from functools import cache

import pytest

from tests.mutation.results_page import noted_tests

from .durations import is_long
from .users import is_root

MARKERS = ("feature", "completeness")
UNIT_TESTS = (
    "tests/test_*.py",
    "tests/mutation/test_results.py",
    "tests/orchestrator/cli/*hints.py",
    "tests/orchestrator/hosting/*.py",
    "tests/raftcache/*.py",
    "tests/raftcache/monitoring/health/*.py",
    "tests/raftcache/node/access/*.py",
    "tests/raftcache/node/leadership/*timer*.py",
    "tests/raftcache/node/memory/test_admission.py",
    "tests/raftcache/node/memory/test_exemptions.py",
    "tests/raftcache/node/memory/test_growth.py",
    "tests/raftcache/node/memory/test_ledger.py",
    "tests/raftcache/node/memory/test_protected_keys.py",
    "tests/raftcache/node/memory/test_reserves.py",
    "tests/raftcache/node/memory/test_rewrites.py",
    "tests/raftcache/raft/*.py",
    "tests/raftcache/storage/*salvage*.py",
    "tests/raftcache/storage/test_damage.py",
    "tests/raftcache/storage/test_directory.py",
    "tests/raftcache/storage/test_lost_state.py",
    "tests/raftcache/storage/test_restore.py",
)
"""Files whose tests are cheap, or check decisions for which there are few seeded bugs."""
EXPENSIVE_BUG_TESTS = {
    "test_a_waiting_write_does_not_keep_others_from_freeing_memory",
    "test_a_worker_is_recognized",
    "test_actions_agree_with_a_model_also_after_reloading_the_pages",
    "test_commits_during_a_hold_have_no_conflict",
    "test_every_form_of_a_workers_write_waits",
    "test_groups_agree_with_the_model_through_snapshots_and_lost_replies",
    "test_large_flushes_equal_deletions_also_with_snapshots_in_between",
    "test_node_whose_disk_is_filled_by_others_frees_old_files_and_continues",
    "test_states_and_replies_agree_with_the_model_through_snapshots_and_lost_replies",
    "test_steps_that_add_keys_to_a_full_cache",
    "test_swap_in_a_full_cache_works_in_any_order_and_evicts_nothing",
    "test_writers_are_slowed_so_that_the_disk_stays_within_its_bound",
}
"""Tests that are left out, because they take about two seconds or more for each seeded bug."""
SAMPLING_INTERVAL = 5


def pytest_addoption(parser):
    parser.addoption("--selection", choices=SELECTIONS, default="all", help="which tests to run")


def pytest_ignore_collect(collection_path, config):
    if config.getoption("selection") == "default" and collection_path.match("test_*.py"):
        # False would overrule --ignore.
        return None if is_default_file(collection_path, config.rootpath) else True
    return None


@pytest.hookimpl(wrapper=True)  # before other plugins reorder or deselect tests
def pytest_collection_modifyitems(config, items):
    selected = SELECTIONS[config.getoption("selection")](items)
    config.hook.pytest_deselected(items=[item for item in items if item not in selected])
    items[:] = [item for item in items if item in selected]
    return (yield)


def select_default(items):
    collected = [item for item in items if is_default_file(item.path, item.config.rootpath)]
    short = [item for item in collected if has_unit_tests(item.path) and not is_long(item)]
    unsampled = {item for item in short if not item.get_closest_marker("sampled")}
    selected = unsampled | sample(short) | set(filter(is_required, collected))
    return {item for item in selected if is_root.mark not in item.iter_markers()}


def select_remaining(items):
    return set(items) - select_default(items)


@cache
def is_default_file(path, root):
    """Return whether ``default`` may have tests of this file, without importing the file."""
    prefix = f"{path.relative_to(root)}::"
    return (
        has_unit_tests(path)
        or any(test.startswith(prefix) for test in bug_tests())
        or any(f"mark.{marker}".encode() in path.read_bytes() for marker in MARKERS)
    )


@cache
def has_unit_tests(path):
    return any(map(path.match, UNIT_TESTS))


def is_required(item):
    return name_of(item) in bug_tests() or any(map(item.get_closest_marker, MARKERS))


@cache
def bug_tests():
    tests = {f"tests/{test}" for test in noted_tests().values()}
    return {test for test in tests if test.partition("::")[2] not in EXPENSIVE_BUG_TESTS}


def name_of(item):
    return item.nodeid.partition("[")[0]


def sample(items):
    """Return every fifth case of each test, beginning with its first case."""
    seen = Counter()
    selected = set()
    for item in items:
        if seen[name_of(item)] % SAMPLING_INTERVAL == 0:
            selected.add(item)
        seen[name_of(item)] += 1
    return selected


SELECTIONS = {"default": select_default, "remaining": select_remaining, "all": set}
