"""Clients that run on through a restore learn that their sessions and positions are gone."""

import asyncio
import http.client
import time
from contextlib import closing
from types import SimpleNamespace
from urllib.parse import urlsplit

import pytest

from raftcache.client import AsyncClient, Client, Compacted, Fenced, State
from raftcache.client.recipes import Lock
from tests.support.shell import BOUND_S, Shell
from tests.support.waiting import wait_until

pytestmark = pytest.mark.processes

DAY_S = 86_400
"""No session or key ends by itself during a test."""


@pytest.fixture
def shell(tmp_path):
    shell = Shell(tmp_path, "nodes: 1\nbase_port: auto\ngateway: {http: auto}\n")
    try:
        shell.url = shell.document("up")["gateway"]["url"]
        yield shell
    finally:
        shell.end()


def restore(shell, *more):
    """Restore the file `saved` at the same ports; return the document of the command."""
    port = shell.remembered()["base_port"]
    yaml = f"nodes: 1\nbase_port: {port}\ngateway: {{http: auto}}\n"
    (shell.folder / "cluster.yaml").write_text(yaml)
    document = shell.document("snapshot", "restore", "saved", "--wipe", *more)
    shell.document("up")
    return document


def get(shell, path, **headers):
    """Return the status of a request, and its first event or its whole body."""
    with closing(http.client.HTTPConnection(urlsplit(shell.url).netloc, timeout=BOUND_S)) as link:
        link.request("GET", f"/api/v1/{path}", headers=headers)
        reply = link.getresponse()
        if path.startswith("watch"):
            return reply.status, next(line for line in reply if line.startswith(b"event:"))
        return reply.status, reply.read()


def test_both_clients_lose_their_sessions_and_locks(shell):
    heard, heard_async = [], []

    async def run_through_a_restore(service):
        async with AsyncClient.local(shell.folder, timeout=BOUND_S, session_ttl=DAY_S) as other:
            other.add_listener(heard_async.append)
            await other.set("workers/7", "here", bind=True)
            with Lock(service, "given back"):
                shell.document("snapshot", "save", "saved")
            held = Lock(service, "taken later").acquire()

            assert restore(shell)["bound_keys"] == 2

            await other.set("a", "b")
            service.set("a", "b")
            await asyncio.to_thread(wait_until, lambda: State.LOST in heard_async, "it is told")
            return held

    with Client.local(shell.folder, timeout=BOUND_S, session_ttl=DAY_S) as service:
        service.add_listener(heard.append)
        held = asyncio.run(run_through_a_restore(service))

        wait_until(lambda: State.LOST in heard, "it is told")
        assert held.lost
        assert service.get("workers/7") is None
        for name in ("given back", "taken later"):
            assert Lock(service, name).acquire(timeout=BOUND_S).fence.create_rev > 2**50
        with pytest.raises(Fenced):
            service.set("a", "c", fence=held.fence)


def test_positions_from_before_a_restore_are_compacted_also_after_a_second_one(shell):
    with Client.local(shell.folder, timeout=BOUND_S) as client:
        saved_rev = client.set("price", "10", ttl=DAY_S)
        shell.document("snapshot", "save", "saved")
        for flags in ((), ("--keep-ttl",)):
            old = client.set("price", "11")
            with client.watch("price", from_rev=old) as watch:
                assert watch.next(BOUND_S).rev == old

                document = restore(shell, *flags)

                with pytest.raises(Compacted):
                    watch.next(BOUND_S)
            record = client.get_record("price")
            assert (record.value, record.mod_rev) == (b"10", saved_rev)
            assert record.ttl <= DAY_S
            assert old < client.set("price", "99") == document["next_revision"] < 2**53
            assert not client.cas("price", "12", if_mod_rev=old)
            assert get(shell, "key/price", **{"If-None-Match": f'"{old}"'}) == (200, b"99")
            assert get(shell, f"keys?at_rev={old}")[0] == 410
            assert get(shell, "watch", **{"Last-Event-ID": str(old)})[1] == b"event: compacted\n"
            code, _, err = shell("watch", "--from-rev", str(old + 1))
            assert (code, "compacted" in err) == (1, True)
            listed = shell(
                "watch", "price", "--from-rev", str(document["next_revision"]), "-n", "1"
            )
            assert listed[1].split() == [str(document["next_revision"]), "set", "price", "99"]


def test_a_key_that_expired_after_the_save_is_restored_only_with_keep_ttl(shell, monkeypatch):
    shell.document("set", "token", "secret", "--ttl", "1h")
    shell.document("snapshot", "save", "saved")
    an_hour_later = SimpleNamespace(time_ns=lambda: time.time_ns() + 3_600 * 10**9)
    monkeypatch.setattr("raftcache.restore.time", an_hour_later)

    assert restore(shell)["expired_keys"] == 1
    assert shell("keys")[1] == ""
    assert restore(shell, "--keep-ttl")["keys"] == 1
    assert 0 < shell.document("get", "token")["ttl_ms"] <= 3_600_000


def test_cluster_in_memory_is_saved_and_restored_to_disk(tmp_path):
    shell = Shell(tmp_path, "nodes: 1\nbase_port: auto\nstorage: {durability: memory}\n")
    try:
        shell.document("up")
        shell.document("set", "greeting", "hello")

        shell.document("snapshot", "save", "saved")
        restore(shell)

        assert shell("get", "greeting")[1] == "hello\n"
    finally:
        shell.end()
