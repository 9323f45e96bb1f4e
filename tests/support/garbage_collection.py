"""A pytest plugin: keeps garbage collections short and rare.

A full collection of everything that a worker has loaded takes about a second. It stops all threads,
so a client can miss its deadline although its node is in the same process. Therefore the objects
that outlive a test module are frozen, and no test may call ``gc.unfreeze``.
"""

import gc

import pytest

NEW_OBJECTS_MAX = 10_000
"""The threshold of the youngest generation. An empty store already exceeds Python's default."""


@pytest.hookimpl(wrapper=True)
def pytest_collection():
    gc.disable()
    try:
        return (yield)
    finally:
        _freeze_survivors()
        gc.set_threshold(NEW_OBJECTS_MAX)
        gc.enable()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item, nextitem):
    result = yield
    if nextitem is not None and nextitem.path != item.path:
        _freeze_survivors()
    return result


def _freeze_survivors():
    gc.collect()
    gc.freeze()
