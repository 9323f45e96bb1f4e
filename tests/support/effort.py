"""How many seeds and examples the randomized tests try.

A test states the usual number, which ``bin/test --all`` runs, as in ``range(scaled(20))``; for
Hypothesis it is 100. ``bin/test`` runs a fifth of it while no file is changed, and ``--full`` fifty
times it.
"""

import os
from collections.abc import Sequence
from typing import TypeVar

T = TypeVar("T")

_PERCENT = {"quick": 20, "usual": 100, "full": 5_000}
_EFFORT = os.environ.get("RAFTCACHE_TEST_EFFORT", "usual")


COVERS_THE_USUAL = _PERCENT[_EFFORT] >= _PERCENT["usual"]
"""Whether at least the usual number of seeds runs. Fewer say nothing about what seeds cover on
average, or all together: check that only if this is true."""
TRIES_NEW_EXAMPLES = _EFFORT == "full"
"""Whether Hypothesis draws new seeds. Otherwise they are fixed, like those of the other tests, so
that a failure can be repeated."""


def scaled(usual: int) -> int:
    """Return how many seeds or examples to take where ``usual`` are the usual number."""
    return max(1, usual * _PERCENT[_EFFORT] // 100)


def thinned(usual: Sequence[T]) -> Sequence[T]:
    """Return all of these places, or, where fewer examples run, some at equal distances."""
    return usual if COVERS_THE_USUAL else usual[:: 100 // _PERCENT[_EFFORT]]
