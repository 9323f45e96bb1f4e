"""Which builds of nodes are supported."""

import pytest

from raftcache.common.upgrades import UPGRADE_PATH, is_too_old, refusal_of


@pytest.mark.parametrize("build", ["0.1.0", "0.10.0", "1.0.0+5d41402a", "1.0.99"])
def test_builds_before_the_oldest_supported_release_are_too_old(build):
    assert is_too_old(build)


@pytest.mark.parametrize("build", ["1.1.0", "1.1.0+5d41402a", "1.10.0", "2.0.0rc1", "", "test"])
def test_later_and_unknown_builds_are_accepted(build):
    assert not is_too_old(build)


def test_the_refusal_names_only_the_old_nodes():
    builds = {"n3": "0.9.0+b", "n2": "1.1.0+c", "n1": "1.0.0+a"}

    assert refusal_of(builds) == f"n1 runs 1.0.0+a, n3 runs 0.9.0+b; {UPGRADE_PATH}"
    assert refusal_of({"n2": "1.1.0+c"}) == ""
