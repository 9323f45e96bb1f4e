"""A namespace shares the state of its client, without having the client's attributes."""

import pickle

import pytest

from raftcache.client import Client, Get, State
from tests.support.clients import connected

ARGUMENTS = {
    **dict.fromkeys(["set", "write", "add", "append", "copy", "get_or_set"], ("k", "1")),
    **dict.fromkeys(["get", "get_record", "exists", "ttl", "incr", "delete", "watch"], ("k",)),
    **dict.fromkeys(["range", "delete_range", "namespace", "lock", "queue"], ("k",)),
    **dict.fromkeys(["incr_float", "expire"], ("k", 60)),
    **dict.fromkeys(["get_many", "set_many", "delete_many"], ({"k": "1"},)),
    **dict.fromkeys(["add_listener", "remove_listener"], (repr,)),
    "batch": ([Get("k")],),
    "update": ("k", repr),
}


@pytest.fixture
def root(kind, node):
    with connected(kind, node, session_ttl=600) as client:
        yield client


@pytest.mark.completeness
def test_every_method_of_a_client_works_in_a_nested_namespace(root):
    view = root.wrap(root.namespace("a/").namespace("b/"))
    methods = {name for name in dir(Client) if name[0] != "_"} - {"local", "state", "cas"}

    assert view.cas("k", "1", if_mod_rev=0)
    for name in sorted(methods):
        getattr(view, name)(*ARGUMENTS.get(name, ()))

    assert root.collect(root.keys()) == [b"a/b/k"]


def test_session_listeners_and_queued_writes_belong_to_the_client(root):
    view = root.wrap(root.namespace("a/"))
    view.add_listener(repr)
    view.set("k", "1", wait=False)
    view.flush()

    assert view.write_stats() == root.write_stats() == {"written": 1, "failed": 0}
    assert root.get("a/k") == b"1"
    assert view.session() is root.session()
    assert view.state is State.CONNECTED
    root.remove_listener(repr)


def test_namespace_is_a_client_that_borrows_no_attribute(root, node):
    client = root.inner
    view = client.namespace("a/")

    assert isinstance(view, type(client))
    assert [name for name in vars(client).keys() - vars(view) if hasattr(view, name)] == []
    with pytest.raises(TypeError, match=node.endpoint):
        pickle.dumps(view)


def test_subclass_keeps_its_attributes_and_overrides(node):
    class Counting(Client):
        def __init__(self, endpoints):
            super().__init__(endpoints)
            self._client = self._core = self._state = "its own"
            self.sessions = 0

        def session(self, **options):
            self.sessions += 1
            return super().session(**options)

    with Counting(node.endpoint) as client, client.namespace("a/").lock("nightly"):
        assert client.sessions == 1
        assert client.count("a/") == 1
