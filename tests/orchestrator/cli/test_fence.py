"""Every command that writes keys takes `--fence`."""

import json
import os
from contextlib import suppress

import pytest

from orchestrator.cli.dispatch import build_parser, find_command
from orchestrator.cli.registry import GROUPS, LISTED
from raftcache.client import Client
from tests.support.shell import cluster_in
from tests.support.waiting import BOUND_S

WITHOUT_WRITES = {"get", "ttl", "keys", "watch", "lock", "export", "snapshot", "recover"}
"""`lock` has a fence of its own, and `snapshot restore` needs a cluster that is down."""
WRITES = [
    "set a 2",
    "set new 2 --if-absent",
    "incr a",
    "append a 0",
    "copy a b --move",
    "delete a",
    "delete --prefix a",
    "expire a 1h",
    "queue mail retry",
    "queue mail discard",
    "queue mail clear",
    "import keys.jsonl",
    "import jobs.jsonl",
]


@pytest.mark.completeness
def test_every_command_that_writes_has_the_option():
    fenced = {
        verb
        for verb in LISTED
        if "--fence" in build_parser(verb, find_command(verb))._option_string_actions
    }

    assert fenced == {*GROUPS["data"], *GROUPS["backups"]} - WITHOUT_WRITES
    assert fenced == {write.split()[0] for write in WRITES}


@pytest.fixture(scope="module")
def shell(tmp_path_factory):
    with cluster_in(tmp_path_factory.mktemp("fence"), "nodes: 1\nbase_port: auto\n") as made:
        with Client.local(made.folder, timeout=BOUND_S) as client:
            client.queue("imported").put(b"job")
        made.document("export", "jobs.jsonl")
        (made.folder / "keys.jsonl").write_text(json.dumps({"key": "c", "value": "3"}) + "\n")
        yield made


@pytest.fixture
def client(shell):
    """A client of the cluster, which has a key and a failed job."""
    with Client.local(shell.folder, timeout=BOUND_S) as made:
        made.delete_range("")
        made.set("a", b"1")
        queue = made.queue("mail", max_attempts=1)
        queue.put(b"job")
        with suppress(KeyError), queue.get():
            raise KeyError
        yield made


def use(monkeypatch, fence):
    monkeypatch.setenv("RAFTCACHE_FENCE_KEY", os.fsdecode(fence.key))
    monkeypatch.setenv("RAFTCACHE_FENCE_CREATE_REV", str(fence.create_rev))


@pytest.mark.processes
@pytest.mark.parametrize("write", WRITES)
def test_only_the_holder_of_the_lock_can_write(shell, client, monkeypatch, write):
    with client.lock("nächtlich") as former:
        use(monkeypatch, former.fence)
    with client.lock("nächtlich") as held:
        before = client.range("").items

        assert shell.document(*write.split(), "--fence", code=1)["error"] == "fenced"
        assert client.range("").items == before

        use(monkeypatch, held.fence)
        shell.document(*write.split(), "--fence")
        assert client.range("").items != before


@pytest.mark.processes
@pytest.mark.parametrize(
    ("key", "revision"), [("", ""), ("", "1"), ("a", ""), ("a", "0"), ("a", "x"), ("a", "9" * 19)]
)
def test_nothing_is_written_without_a_fence(shell, client, monkeypatch, key, revision):
    monkeypatch.setenv("RAFTCACHE_FENCE_KEY", key)
    monkeypatch.setenv("RAFTCACHE_FENCE_CREATE_REV", revision)
    before = client.range("").items

    for write in WRITES:
        code, _, err = shell(*write.split(), "--fence")
        assert (code, "bin/cluster lock NAME" in err) == (64, True), write

    assert client.range("").items == before
