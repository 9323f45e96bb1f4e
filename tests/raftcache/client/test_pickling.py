"""Pickling or copying a client, a watch or a lock raises an error that says what to do."""

import copy
import pickle

import pytest

from raftcache.client.recipes import Held
from tests.support.clients import connected, serving
from tests.support.fake_store import FakeStore

HOW = pytest.mark.parametrize("how", [pickle.dumps, copy.copy, copy.deepcopy])


@HOW
def test_process_bound_objects_cannot_be_copied(kind, how):
    store = FakeStore()
    with serving(store) as nodes, connected(kind, *nodes) as client:
        made = {name: client.recipe(name, "l") for name in ("Lock", "Election")}
        held = made["Lock"].acquire()
        for thing, instead in (
            (client.inner, f"create one there, with the endpoints {nodes[0].endpoint}"),
            (client.inner.watch("k", from_rev=1), "create a client there"),
            (
                made["Lock"].inner,
                "create a client there, and with it a .*Lock of the same name, 'l'",
            ),
            (made["Election"].inner, "create a client there"),
            (held, "others may write with its `fence`"),
        ):
            for one in (thing, {"of a program": [thing]}):
                if how is copy.copy and one is not thing:
                    continue
                with pytest.raises(
                    TypeError, match=f"{type(thing).__name__} objects can't be.*{instead}"
                ):
                    how(one)
        assert isinstance(held, Held)
        assert not held.lost
        assert copy.deepcopy(held.fence) == held.fence
