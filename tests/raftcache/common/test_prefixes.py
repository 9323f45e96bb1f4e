"""The common prefix of keys."""

import pytest

from raftcache.common.text.prefixes import common_prefix


@pytest.mark.parametrize(
    ("keys", "prefix"),
    [
        ([b"ab"], b"ab"),
        ([b"abc", b"ab"], b"ab"),
        ([b"abc", b"a\xff", b"abd"], b"a"),
        ([b"a", b""], b""),
        ([b"a", b"b"], b""),
    ],
)
def test_the_longest_prefix_is_found(keys, prefix):
    assert common_prefix(keys) == prefix
