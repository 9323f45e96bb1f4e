"""Acting as another user of this host."""

import os
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from raftcache.common.system.local_users import can_tell_users

OTHER = 54_321
is_root = pytest.mark.skipif(os.getuid() != 0, reason="needs root")
needs_lookup = pytest.mark.skipif(not can_tell_users(), reason="needs a kernel with sock_diag")


@contextmanager
def as_another_user() -> Iterator[None]:
    os.setresuid(OTHER, OTHER, 0)
    try:
        yield
    finally:
        os.setresuid(0, 0, 0)
