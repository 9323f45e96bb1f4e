"""The waiting threads of a blocking client share one connection, and leave a node that fails."""

from concurrent.futures import ThreadPoolExecutor
from unittest.mock import Mock

import pytest

from raftcache.client import change_waits, shared_polls
from raftcache.client.connections.blocking import worker
from raftcache.client.connections.shared import descriptors
from raftcache.client.connections.shared.threads import start
from raftcache.client.requests.steps import Changed
from raftcache.node.requests import watches
from tests.support.clients import connected
from tests.support.memory_node import serving
from tests.support.waiting import wait_until

WAITERS = 40


@pytest.fixture
def nodes(store):
    with serving(store, 2) as running:
        yield running


@pytest.fixture
def client(nodes, monkeypatch):
    monkeypatch.setattr(change_waits, "HOLD_MS", 100)
    monkeypatch.setattr(change_waits, "IDLE_HOLD_MS", 60_000)
    with connected("sync", *nodes) as made:
        made._waits.routing.prefer(nodes[0].endpoint)
        yield made


@pytest.fixture
def wait_for(client):
    """Return a function that lets a thread wait for the next change of a key."""
    from_rev = client.set("first", "1") + 1
    with ThreadPoolExecutor(WAITERS) as threads:
        yield lambda key: threads.submit(client._await_change, Changed(from_rev, key))
        client.close()


@pytest.fixture
def opened(monkeypatch):
    """Return the connections that the thread of the waits has used."""
    connections, follow = [], change_waits.ChangeWaits._follow
    monkeypatch.setattr(
        change_waits.ChangeWaits,
        "_follow",
        lambda waits, connection: connections.append(connection) or follow(waits, connection),
    )
    return connections


def idle_keys(store):
    return {sent["key"] for sent in list(store.requests) if sent.get("wait_ms") == 60_000}


def test_each_of_many_waits_is_held_at_the_node(client, store, wait_for, opened, monkeypatch):
    monkeypatch.setattr(change_waits, "_REPLY_S", 600)
    waits = [wait_for(b"%d" % number) for number in range(WAITERS)]
    wait_until(lambda: len(idle_keys(store)) == WAITERS)

    client.set(str(WAITERS - 1), "1")

    assert client.finish(waits.pop()).kind == "set"
    assert len(opened) == 1
    assert not any(wait.done() for wait in waits)
    client.close()
    assert [client.finish(wait) for wait in waits] == [None] * len(waits)


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["silent", "disconnected", "without a leader"])
def test_idle_wait_leaves_a_node_that_fails(client, nodes, store, wait_for, opened, fault):
    wait = wait_for(b"k")
    wait_until(lambda: idle_keys(store))
    failing, healthy = sorted(nodes, key=lambda node: node.endpoint != opened[-1].endpoint)

    if fault == "without a leader":
        failing.edit = lambda _request, reply: {**reply, "leader": None}
    else:
        store.trouble = lambda node, _: node is failing and (fault == "silent" or node.disconnect())

    wait_until(lambda: opened[-1].endpoint == healthy.endpoint)
    store.trouble = lambda _node, _request: False
    client.set("k", "1")
    assert client.finish(wait).key == b"k"


@pytest.mark.slow
def test_wait_leaves_a_node_that_is_behind_it(client, nodes, wait_for, opened):
    nodes[0].edit = lambda _request, reply: {**reply, "store_rev": 0}
    wait_for(b"k")
    wait_until(lambda: opened and opened[-1].endpoint == nodes[1].endpoint)


@pytest.mark.slow
def test_waits_beyond_the_limit_of_a_node_take_turns(client, store, wait_for, monkeypatch):
    monkeypatch.setattr(watches, "WATCHES_OF_CLIENT_MAX", 2)
    monkeypatch.setattr(watches, "RETRY_AFTER_MS", 10)
    keys = [b"a", b"b", b"c", b"d"]
    waits = [wait_for(key) for key in keys]
    wait_until(lambda: {sent.get("key") for sent in list(store.requests)} >= set(keys))

    client.set_many(dict.fromkeys(keys, "1"))

    assert [client.finish(wait).key for wait in waits] == keys


@pytest.mark.slow
def test_unused_connection_is_closed_and_opened_again(client, wait_for, opened, monkeypatch):
    monkeypatch.setattr(shared_polls, "IDLE_MS", 0)
    for key in (b"a", b"b"):
        client.set(key, "1")
        assert client.finish(wait_for(key)).key == key
        wait_until(lambda: opened[-1].is_closed)


def test_wait_opens_no_connection_if_descriptors_are_scarce(
    client, store, wait_for, opened, monkeypatch
):
    monkeypatch.setattr(descriptors, "have_room", lambda: False)
    wait = wait_for(b"k")
    wait_until(lambda: any(sent.get("key") == b"k" for sent in list(store.requests)))

    rev = client.set("k", "1")

    assert client.finish(wait).key == b"k"
    assert client._await_change(Changed(rev + 1, b"k", seconds=0.01)) is None
    assert not opened


def test_wait_begins_to_share_the_connection_once_descriptors_are_free(
    client, store, wait_for, monkeypatch
):
    monkeypatch.setattr(descriptors, "have_room", lambda: False)
    first = wait_for(b"a")
    wait_until(lambda: any(sent.get("wait_ms") == 0 for sent in list(store.requests)))

    monkeypatch.setattr(descriptors, "have_room", lambda: True)

    wait_until(lambda: b"a" in idle_keys(store))
    client.set("a", "1")
    assert client.finish(first).key == b"a"


def test_wait_needs_no_new_thread(client, store, wait_for, monkeypatch):
    refusal = RuntimeError("can't create new thread at interpreter shutdown")
    monkeypatch.setattr(worker, "start", Mock(side_effect=refusal))
    wait = wait_for(b"k")
    wait_until(lambda: wait.done() or any(sent.get("key") == b"k" for sent in list(store.requests)))

    client.set("k", "1")

    assert client.finish(wait).key == b"k"
    assert client.queue("empty").get(timeout=0.05) is None
    monkeypatch.undo()


def test_no_lock_is_granted_while_no_thread_can_renew_its_session(client, monkeypatch):
    def refuse_renewals(function, name):
        if name == "raftcache-session":
            raise RuntimeError("can't create new thread at interpreter shutdown")
        return start(function, name)

    with monkeypatch.context() as patch:
        patch.setattr(worker, "start", refuse_renewals)
        for _ in range(2):
            with pytest.raises(RuntimeError, match="new thread"):
                client.lock("lock").acquire(0)

    assert client.lock("lock").acquire(0)
