"""Codecs, the lookup of the local cluster, and what an import loads."""

import asyncio
import json
import math
import subprocess
import sys
from pathlib import Path

import msgspec
import pytest

import raftcache.client
from raftcache.client import (
    AsyncClient,
    Client,
    Codec,
    NoLocalCluster,
    Set,
    connect,
    local_endpoints,
)
from tests.support.clients import connected
from tests.support.memory_node import serving
from tests.support.memory_store import MemoryStore
from tests.support.paths import ROOT


@pytest.fixture
def variant():
    return "plain"


class Point(msgspec.Struct):
    x: int
    y: int


POINTS = Codec(msgspec.json.encode, msgspec.json.Decoder(Point).decode)


@pytest.mark.parametrize(
    ("codec", "value", "stored"),
    [
        ("bytes", b"\xff", b"\xff"),
        ("str", "ü", b"\xc3\xbc"),
        ("json", {"a": [1, None]}, b'{"a":[1,null]}'),
        ("msgpack", [1, "a"], b"\x92\x01\xa1a"),
        (POINTS, Point(1, 2), b'{"x":1,"y":2}'),
    ],
)
def test_values_go_through_the_codec_and_back(kind, codec, value, stored):
    store = MemoryStore()
    with serving(store) as nodes, connected(kind, *nodes, codec=codec) as client:
        client.set("k", value)
        client.set("k", value, if_mod_rev=1)

        assert store.values[b"k"] == stored
        assert client.get("k") == value
        assert client.get_record("k").value == value
        assert client.range("").items[0].value == value


@pytest.mark.parametrize(
    ("value", "message"),
    [
        (math.nan, "no NaN or infinity"),
        ({"a": [None, (1, -math.inf)]}, "no NaN or infinity"),
        (Point(1, math.inf), "no NaN or infinity"),
        ({1: "a", "1": "b"}, "both '1' in JSON"),
        ([{"a": {2.5: 0, "2.5": 1}}], "both '2.5' in JSON"),
    ],
)
def test_json_codec_refuses_values_it_cannot_round_trip(kind, value, message):
    store = MemoryStore()
    with serving(store) as nodes, connected(kind, *nodes, codec="json") as client:
        with pytest.raises(ValueError, match=message):
            client.set("k", value)
        with pytest.raises(ValueError, match=message):
            client.batch([Set("k", value)])
        for kept in (None, [None, 1e300, -0.0], {"null": 2**70}, msgspec.Raw(b'{ "a": null }')):
            client.set("k", kept)

    assert store.values == {b"k": b'{ "a": null }'}


def test_a_record_tells_the_time_and_the_session_of_its_key(kind, store):
    store.follows_real_time = False
    with serving(store) as nodes, connected(kind, *nodes) as client:
        client.set("k", "v", ttl=1.5, bind=True)
        client.set("l", "v")
        bound, free = client.get_record("k"), client.get_record("l")

        assert (bound.ttl, bound.session) == (1.5, client.session().id)
        assert (free.ttl, free.session) == (None, 0)


def test_unknown_codec_is_refused():
    with pytest.raises(ValueError, match="one of bytes, str, json, msgpack"):
        Client("tcp://127.0.0.1:1", codec="yaml")


# The local cluster


def cluster_in(folder: Path, *, run_id: str = "r") -> None:
    (folder / ".cluster").mkdir()
    nodes = [{"name": "n1", "client": "tcp://127.0.0.1:7401", "peer": "x"}]
    content = {"format": 1, "run_id": run_id, "nodes": nodes}
    (folder / ".cluster" / "cluster.json").write_text(json.dumps(content))


@pytest.fixture
def unset(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("RAFTCACHE_ENDPOINTS", raising=False)


def test_the_cluster_of_a_folder_above_is_found(unset, tmp_path, monkeypatch):
    cluster_in(tmp_path)
    below = tmp_path / "src" / "deep"
    below.mkdir(parents=True)
    monkeypatch.chdir(below)

    assert local_endpoints() == ("tcp://127.0.0.1:7401",)
    with Client.local() as client:
        assert client._routing.endpoints == ("tcp://127.0.0.1:7401",)


def test_the_environment_comes_first(tmp_path, monkeypatch):
    """`bin/cluster run` sets it for its command, wherever that runs."""
    cluster_in(tmp_path)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("RAFTCACHE_ENDPOINTS", "tcp://127.0.0.1:9, tcp://127.0.0.1:10")

    assert local_endpoints() == ("tcp://127.0.0.1:9", "tcp://127.0.0.1:10")
    assert local_endpoints(tmp_path) == ("tcp://127.0.0.1:7401",)


def test_the_environment_names_hosts_as_for_commands(monkeypatch):
    monkeypatch.setenv("RAFTCACHE_ENDPOINTS", "n1.example,tcp://n2.example,[::1],[::1]:9,n3:9")

    found = local_endpoints()

    assert found == (
        "n1.example:7400",
        "tcp://n2.example:7400",
        "[::1]:7400",
        "[::1]:9",
        "n3:9",
    )
    with Client.local() as client:
        assert "tcp://n1.example:7400" in repr(client)


@pytest.mark.parametrize("kind", [Client, AsyncClient])
def test_the_client_of_a_folder_takes_all_options(kind, unset, tmp_path):
    cluster_in(tmp_path)
    client = kind.local(tmp_path, codec="json", timeout=1, session_ttl=2, exactly_once=False)

    assert repr(client) == f"<{kind.__name__} of tcp://127.0.0.1:7401: no session yet>"
    with pytest.raises(ValueError, match="one of bytes, str, json"):
        kind.local(tmp_path, codec="yaml")
    asyncio.run(client.close()) if kind is AsyncClient else client.close()
    assert repr(client).endswith(": closed>")


def test_local_cluster_lookup_errors_name_the_cause(unset, tmp_path):
    with pytest.raises(NoLocalCluster, match=r"RAFTCACHE_ENDPOINTS is not set.*`raftcache up`"):
        local_endpoints(tmp_path)

    cluster_in(tmp_path, run_id="")
    with pytest.raises(NoLocalCluster, match=r"is not running.*`raftcache up`"):
        Client.local(tmp_path)

    (tmp_path / ".cluster" / "cluster.json").write_text("{")
    with pytest.raises(NoLocalCluster, match="can't be read"):
        local_endpoints(tmp_path)


def test_connect_makes_a_client():
    with connect("tcp://127.0.0.1:1", timeout=1) as client:
        assert isinstance(client, Client)


# Imports


def test_dir_lists_lazily_imported_names():
    assert set(raftcache.client.__all__) <= set(dir(raftcache.client))


def test_the_client_needs_nothing_heavy_to_be_imported():
    heavy = ["asyncio", "logging", "zmq.asyncio", "raftcache.store"]
    assert not imported_with("raftcache.client") & set(heavy)


@pytest.mark.slow
def test_nodes_do_not_import_the_client():
    assert "raftcache.client" not in imported_with("raftcache.node.main")


def imported_with(module):
    program = f"import sys, {module}; print(*sys.modules)"
    return set(
        subprocess.check_output([sys.executable, "-c", program], cwd=ROOT, text=True).split()
    )
