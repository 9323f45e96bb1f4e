"""Pickling or copying a client, a watch or a lock raises an error that says what to do.

A session is only data, and can be pickled.
"""

import copy
import pickle

import pytest

from raftcache.client import State
from raftcache.client.recipes import Held
from tests.released.pickles import unpickled
from tests.released.releases import recorded, releases_with
from tests.support.clients import connected
from tests.support.memory_node import serving
from tests.support.memory_store import MemoryStore

HOW = pytest.mark.parametrize("how", [pickle.dumps, copy.copy, copy.deepcopy])


@HOW
def test_process_bound_objects_cannot_be_copied(kind, how):
    store = MemoryStore()
    with serving(store) as nodes, connected(kind, *nodes) as client:
        made = {name: client.recipe(name, "l") for name in ("Lock", "Election")}
        held = made["Lock"].acquire()
        for thing, instead in (
            (client.inner, f"create a client there, with the endpoints {nodes[0].endpoint}"),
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


@pytest.mark.parametrize("protocol", range(pickle.HIGHEST_PROTOCOL + 1))
def test_a_session_with_a_lock_can_be_pickled(client, protocol):
    held = client.recipe("Lock", "l").acquire()
    session = client.session()

    loaded = pickle.loads(pickle.dumps(session, protocol))  # noqa: S301 - our own

    assert loaded == session
    assert loaded.state(session.renewed_ms) is State.CONNECTED
    assert (loaded.tracked(), session.tracked()) == ([], [held.bound])


@pytest.mark.parametrize("release", releases_with("pickles.json"))
def test_the_pickled_session_of_a_release_works(release):
    pickles = recorded(release, "pickles.json")["raftcache.client.Session"]
    kind = unpickled(pickles["itself"])
    session = unpickled(pickles["instance"]) if "instance" in pickles else kind(1, 1_000, 0)

    session.numbers.allocate(2).settle()
    bound = session.track(b"k", 1)

    assert (session.numbers.ack, session.tracked()) == (2, [bound])
    assert session.state(0) is State.CONNECTED
    assert copy.deepcopy(session) == session
