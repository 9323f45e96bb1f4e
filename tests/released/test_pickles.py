"""Pickles from earlier releases still load, and the same objects can still be pickled."""

import inspect
import pickle
import subprocess
import sys

import pytest

from bin.references.inspection import find
from raftcache.client import Codec

from .pickles import content_of, instance_of, public_objects, unpickled
from .releases import HERE, recorded, releases_with

RELEASES = releases_with("pickles.json")


@pytest.mark.parametrize("release", RELEASES)
def test_pickled_classes_functions_and_codecs_are_the_current_ones(release):
    for name, pickles in recorded(release, "pickles.json").items():
        loaded = unpickled(pickles["itself"])

        if inspect.isclass(loaded) or inspect.isfunction(loaded):
            assert loaded is find(name)
        elif isinstance(loaded, Codec):  # Type aliases are skipped.
            assert loaded.decode(find(name).encode("é")) == "é"
            assert loaded.encode("é") == find(name).encode("é")


@pytest.mark.parametrize("release", RELEASES)
def test_pickled_instances_have_their_content_and_all_current_attributes(release):
    for name, pickles in recorded(release, "pickles.json").items():
        if "instance" in pickles:
            loaded = unpickled(pickles["instance"])

            assert type(loaded) is find(name)
            assert content_of(loaded).items() >= pickles["content"].items(), name
            assert content_of(loaded).keys() == content_of(instance_of(find(name))).keys(), name


def test_every_public_class_that_holds_only_data_can_be_pickled():
    released = {name for release in RELEASES for name in recorded(release, "pickles.json")}
    kinds = filter(inspect.isclass, map(find, {*public_objects(), *released}))
    for instance in filter(None, map(instance_of, kinds)):
        loaded = pickle.loads(pickle.dumps(instance))  # noqa: S301 - our own

        assert content_of(loaded) == content_of(instance)


@pytest.mark.parametrize("name", ["raftcache.client.Fence", "raftcache.client.recipes.LeaseLost"])
def test_a_pickle_loads_in_a_process_that_has_imported_nothing(name):
    pickled = recorded(RELEASES[0], "pickles.json")[name]["instance"].encode("latin-1")
    program = "import pickle, sys; print(type(pickle.load(sys.stdin.buffer)).__name__)"

    output = subprocess.check_output(
        [sys.executable, "-c", program], input=pickled, cwd=HERE.parents[1]
    )

    assert output.decode().strip() == name.rpartition(".")[2]
