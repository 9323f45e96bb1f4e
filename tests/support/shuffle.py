"""A pytest plugin: ``--shuffle SEED`` runs the tests in a random order.

The place of a test depends only on the seed and on its name. Any selection of tests therefore keeps
the order that it had in the whole suite, which helps to find the test that disturbs another.
"""

import hashlib

import pytest

from .durations import group_of


def pytest_addoption(parser):
    parser.addoption("--shuffle", type=int, metavar="SEED", help="run the tests in a random order")


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(config, items):
    seed = config.getoption("shuffle")
    if seed is None:
        return (yield)
    places = {item: place_of(item, seed) for item in items}  # before xdist changes the names
    result = yield
    items.sort(key=places.get)
    return result


def place_of(item, seed):
    """Return the sort key of a test. Tests that share a fixture stay together."""
    names = group_of(item), item.nodeid.partition("::")[0], item.nodeid
    return [hashlib.sha256(f"{seed} {name}".encode()).digest() for name in names]
