"""The command line, HTTP and backups with collections, on a real cluster."""

import json
import shutil
from contextlib import chdir, closing
from http.client import HTTPConnection
from pathlib import Path

import msgspec
import pytest

from orchestrator.admin.data import collection_reader
from orchestrator.admin.data.client import OneShotClient
from orchestrator.hosting.config.spec import PORT_BAND
from orchestrator.hosting.folder.offline_export import data_in_memory, open_snapshot
from orchestrator.hosting.folder.state import ClusterState
from orchestrator.hosting.processes.ports import reserve_ports
from orchestrator.progress import ProgressNotes
from raftcache.client import Client
from raftcache.client.requests.routing import Kind
from raftcache.client.requests.specs import RequestSpec
from raftcache.store.collections.actions import (
    AddEntry,
    CreateConsumer,
    CreateGroup,
    DescribeStream,
    DestroyGroup,
    ListConsumers,
    ListGroups,
    ListPending,
    Pop,
    Push,
    Remove,
    RestorePending,
)
from tests.support.sample_collections import ACTIONS, read, write
from tests.support.shell import BOUND_S, cluster_in, run_here

pytestmark = pytest.mark.processes

YAML = """
nodes: 1
base_port: auto
cache: {max_bytes: 4MiB}
limits: {value: 16KiB, request: 64KiB}
gateway: {http: auto}
"""
LONG = [b"%0200d" % number for number in range(1_200)]
HOUR_MS = 3_600_000


@pytest.fixture(scope="module")
def shell(tmp_path_factory):
    # Clients must keep their address, but with `auto`, `restore --wipe` would choose new ports.
    with closing(reserve_ports("127.0.0.1", range(1, PORT_BAND), start=0)) as ports:
        yaml = YAML.replace("base_port: auto", f"base_port: {ports.base}")
        with cluster_in(tmp_path_factory.mktemp("collections"), yaml) as shell:
            yield shell


@pytest.fixture
def cache(shell):
    with chdir(shell.folder), Client.local(shell.folder, timeout=BOUND_S) as cache:
        cache.delete_range("")
        yield cache


@pytest.fixture
def ask(cache):
    def ask(op, **fields):
        kind = Kind.READ if op == "collection_read" else Kind.MUTATION
        return cache._perform(RequestSpec(op, fields, kind, dict), None)

    return ask


@pytest.fixture
def keys(ask, cache):
    """Write a collection of each type, a long list, and a stream with deleted pending entries."""
    for kind in ACTIONS:
        write(ask, kind.encode(), kind)
    write(ask, b"long", "list", [Push(LONG[start : start + 200]) for start in range(0, 1_200, 200)])
    write(ask, b"empty", "stream", [AddEntry(b"", 7, 1), Remove([(7 << 64 | 1).to_bytes(16)])])
    pending = [(number.to_bytes(16), b"ann", 2 * HOUR_MS, number) for number in range(1, 400)]
    write(ask, b"empty", "stream", [CreateGroup(b"g", None, 1), RestorePending(b"g", pending)])
    write(ask, b"empty", "stream", [CreateConsumer(b"g", b"bob", HOUR_MS)])
    cache.expire("long", 36_000)
    return list(cache.keys())


def contents(ask, keys):
    """Return the elements of the keys, and the state of the group with idle times in hours."""
    stream, groups, consumers, pending = (
        ask("collection_read", key=b"empty", action=action)["rows"]
        for action in (DescribeStream(), ListGroups(), ListConsumers(b"g"), ListPending(b"g"))
    )
    for row in consumers + pending:
        row[2] = round(row[2] / HOUR_MS)
    return [read(ask, key) for key in keys], stream, groups, consumers, pending


def test_export_and_import_keep_elements_last_ids_and_times_to_live(cache, ask, keys, tmp_path):
    before = contents(ask, keys)
    path = str(tmp_path / "keys.jsonl")

    exported = json.loads(run_here("export", path, "--json")[1])
    cache.set("hash", "replaced")
    write(ask, b"list", "list")
    imported = json.loads(run_here("import", path, "--json")[1])

    assert exported.get("keys") == imported.get("written") == len(keys), str([exported, imported])
    assert len(Path(path).read_text().splitlines()) == len(keys) + 3
    assert contents(ask, keys) == before
    assert [item.key for item in cache.range("", keys_only=True).items if item.ttl] == [b"long"]


@pytest.mark.parametrize("change", ["pop", "failover", "string", "deletion"])
def test_export_has_one_revision_of_a_key_that_changes(cache, ask, keys, monkeypatch, change):
    monkeypatch.setattr(collection_reader, "REQUEST_ELEMENTS", 500)
    send, reads = OneShotClient.send, []

    def disturbed(client, spec, timeout=None):
        reads.extend([spec] * (spec.op == "collection_read"))
        if spec.op == "collection_read" and len(reads) == 2:
            write(ask, b"long", "list", [Pop(10)])
            # Simulate a failover: the node has no pinned snapshot for this reader.
            if change != "pop":
                spec.fields["reader"] += 1
            if change == "string":
                cache.set("long", "text")
            elif change == "deletion":
                cache.delete("long")
        return send(client, spec, timeout)

    monkeypatch.setattr(OneShotClient, "send", disturbed)
    run_here("export", "changed", "--force", "--prefix", "long")

    lines = list(map(json.loads, Path("changed").read_bytes().splitlines()))
    found = [text.encode() for line in lines for text in line.get("elements") or [line["value"]]]
    assert (
        found == {"pop": LONG, "failover": LONG[10:], "string": [b"text"], "deletion": []}[change]
    )


def test_export_has_the_groups_of_the_same_revision_as_the_entries(ask, keys, monkeypatch):
    before, send = contents(ask, keys), OneShotClient.send

    def disturbed(client, spec, timeout=None):
        if isinstance(spec.fields.get("action"), ListPending):
            write(ask, b"empty", "stream", [DestroyGroup(b"g")])
        return send(client, spec, timeout)

    monkeypatch.setattr(OneShotClient, "send", disturbed)
    assert run_here("export", "groups")[0] == run_here("import", "groups")[0] == 0

    assert contents(ask, keys) == before


def test_csv_refuses_collections_and_leaves_no_file(keys):
    code, _, error = run_here("export", "keys.csv")

    assert code == 64
    assert "CSV can't hold the stream in the key 'empty'" in error
    assert not Path("keys.csv").exists()


def test_import_refuses_an_element_above_the_limit_before_it_writes(cache):
    lines = [{"key": "a", "value": ""}, {"key": "b", "type": "set", "elements": ["x" * 16_385]}]
    Path("large").write_text("".join(json.dumps(line) + "\n" for line in lines))

    assert "limits.value" in run_here("import", "large")[2]
    assert cache.count() == 0


def test_commands_name_the_type_or_work(keys):
    for command in (["get", "hash"], ["incr", "hash"], ["append", "hash", "x"]):
        code, output, error = run_here(*command)
        assert (code, output) == (1, "")
        assert "hash" in error
    listed = json.loads(run_here("keys", "set", "--values", "--json")[1])["keys"]
    changed = str(listed[0]["mod_rev"])

    assert listed[0].items() >= {"value": None, "type": "set", "length": 2}.items()
    assert "zset  (zset with 2 elements)\n" in run_here("keys", "--values")[1]
    assert "(set with 2 elements)" in run_here("watch", "set", "-n", "1", "--from-rev", changed)[1]
    assert "long  (list with 1,200 elements)" in run_here("inspect", "memory")[1]
    assert run_here("ttl", "hash")[1] == "never\n"
    for command in (["copy", "hash", "copy"], ["set", "hash", "x"], ["delete", "copy"]):
        assert run_here(*command)[0] == 0


def test_routes_name_the_type_or_work(shell, keys):
    def call(method, path, body=None, **headers):
        address = shell.remembered()["gateway"]
        with closing(HTTPConnection(address, timeout=BOUND_S)) as connection:
            connection.request(method, f"/api/v1/{path}", body, headers)
            response = connection.getresponse()
            return response.status, response.read()

    def document(path):
        return json.loads(call("GET", path)[1])

    for method, path in (("GET", "key/hash"), ("POST", "incr/hash")):
        status, body = call(method, path)
        assert status == 409
        assert b"hash" in body
    batch = call("POST", "batch", b'{"ops": [{"op": "get", "key": "hash"}]}')[1]
    [listed] = document("keys?prefix=long")["keys"]
    [entry] = document("browser/folder?prefix=long")["entries"]

    assert json.loads(batch)["results"][0]["error"] == "wrong_type"
    assert (listed["type"], listed["length"], entry["length"]) == ("list", 1_200, 1_200)
    assert document("keys?values=true")["keys"] == []
    assert document("browser/folder-size?prefix=long")["size"] == entry["size"] > 240_000
    assert len(document("browser/elements?key=long&offset=1190")["rows"]) == 10
    assert call("PUT", "key/hash", b"x", **{"If-None-Match": "*"})[0] == 412
    assert call("PUT", "key/hash", b"x", **{"If-Match": "*"})[0] == 204
    assert call("DELETE", "key/set", **{"If-Match": "*"})[0] == 200


@pytest.mark.parametrize("source", ["running", "stopped", "memory"])
def test_backup_restores_collections(shell, cache, ask, keys, tmp_path, source):
    before = contents(ask, keys)
    path = str(tmp_path / "backup")

    if source == "running":
        shell.document("snapshot", "save", path)
    elif source == "memory":  # This is how the data is saved if the cluster's folder was deleted.
        data = data_in_memory(
            msgspec.convert(shell.remembered(), ClusterState),
            shell.status("ok")["leader"],
            ProgressNotes(),
        )
        with open_snapshot(data, "0" * 32, tmp_path, ProgressNotes()) as reader:
            shutil.copy(reader.path, path)
    shell.document("down")
    if source == "stopped":
        shell.document("snapshot", "save", path, "--offline")
    shell.document("snapshot", "restore", path, "--wipe")
    shell.document("up")

    assert contents(ask, keys) == before


@pytest.mark.usefixtures("keys")
@pytest.mark.parametrize("verb", ["get", "incr"])
def test_a_command_for_strings_names_the_collection_and_what_shows_it(verb):
    code, _, error = run_here(verb, "long")

    assert code == 1
    assert "the key long holds a list" in error
    assert "export --prefix=long   prints its elements" in error
