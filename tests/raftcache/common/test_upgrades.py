"""Which builds of nodes are supported."""

import pytest

from raftcache.common.upgrades import is_too_old


@pytest.mark.parametrize("build", ["0.1.0", "0.2.0+5d41402a", "0.2.99"])
def test_builds_before_the_oldest_supported_release_are_too_old(build):
    assert is_too_old(build)


@pytest.mark.parametrize("build", ["0.3.0", "0.3.0+5d41402a", "0.10.0", "1.0.0rc1", "", "test"])
def test_later_and_unknown_builds_are_accepted(build):
    assert not is_too_old(build)
