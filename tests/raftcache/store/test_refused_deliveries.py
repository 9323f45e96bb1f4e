"""A request can't repeat the work of refused actions on consumer groups without a limit."""

from unittest.mock import Mock

import pytest

from raftcache.store.apply import elements, group_reads
from raftcache.store.collections import actions as a
from raftcache.store.collections import reads
from raftcache.store.collections.execute import execute

from .elements import Store, read, write

START = bytes(16)
ENTRIES = 20
SCAN = a.AutoClaim(b"group", b"ada", START, min_idle_ms=1_000)
AGAIN = write(b"k", "stream", a.Deliver(b"group", b"ada", after=START))
REFUSED = {
    "delivery": AGAIN,
    "scan": write(b"k", "stream", SCAN),
    "preview": read(b"k", a.Preview(SCAN)),
}


@pytest.fixture
def store():
    """A store whose pending entries fit into a result only once."""
    store = Store()
    additions = [a.AddEntry(bytes(500_000), 0)] * ENTRIES
    for action in (*additions, a.CreateGroup(b"group", START), a.Deliver(b"group", b"ada")):
        assert store(write(b"k", "stream", action))["ok"]
    return store


@pytest.fixture
def executed(store, monkeypatch):
    spy = Mock(wraps=execute)
    for module in (elements, group_reads):
        monkeypatch.setattr(module, "execute", spy)
    return spy


def test_deliveries_beyond_the_size_of_the_result_are_soon_refused_unexecuted(store, executed):
    acknowledgement = write(b"k", "stream", a.Acknowledge(b"group", [(1).to_bytes(16)]))

    first, *refused, last = store(op="group", do=[*[AGAIN] * 100, acknowledgement])["results"]

    assert (first["count"], last["count"]) == (ENTRIES, 1)
    assert {result["error"] for result in refused} == {"too_large"}
    assert executed.call_count < 10


@pytest.mark.parametrize(("op", "field"), [("group", "do"), ("batch", "ops")])
@pytest.mark.parametrize("step", REFUSED.values(), ids=REFUSED)
def test_actions_on_too_many_entries_are_soon_refused_unexecuted(
    store, executed, monkeypatch, op, field, step
):
    monkeypatch.setattr(reads, "ELEMENTS_MAX", ENTRIES - 1)

    store({"op": op, field: [{"op": "incr", "key": b"n"}, *[step] * 100]})

    assert 0 < executed.call_count < 10


def test_one_refusal_leaves_room_for_the_deliveries_of_other_clients(store):
    single = write(b"k", "stream", a.Deliver(b"group", b"ada", 1, START))

    results = store(op="group", do=[AGAIN, AGAIN, single])["results"]

    assert [result.get("count") for result in results] == [ENTRIES, None, 1]
