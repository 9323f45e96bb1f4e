"""Clients that keep running during a restore lose their sessions and watch positions."""

import asyncio
import http.client
import time
from contextlib import closing
from types import SimpleNamespace

import pytest

from raftcache.client import AsyncClient, Client, Compacted, Fenced, State
from raftcache.client.recipes import Lock
from raftcache.storage.clock_file import ClockRecord
from tests.support.shell import BOUND_S, SMALL_LOG, cluster_in
from tests.support.waiting import wait_until

pytestmark = pytest.mark.processes

DAY_S = 86_400
"""No session or key ends by itself during a test."""


ONE_NODE = "nodes: 1\nbase_port: auto\n"


@pytest.fixture
def shell(request, tmp_path):
    with cluster_in(tmp_path, ONE_NODE + getattr(request, "param", SMALL_LOG)) as shell:
        yield shell


def restore(shell, *more):
    """Restore the file `saved` at the same ports; return the document of the command."""
    file, port = shell.folder / "cluster.yaml", shell.remembered()["base_port"]
    file.write_text(file.read_text().replace("base_port: auto", f"base_port: {port}"))
    document = shell.document("snapshot", "restore", "saved", "--wipe", *more)
    shell.document("up")
    return document


def get(shell, path, **headers):
    """Return the status of a request, and its first event or its whole body."""
    address = shell.remembered()["gateway"]
    with closing(http.client.HTTPConnection(address, timeout=BOUND_S)) as link:
        link.request("GET", f"/api/v1/{path}", headers=headers)
        reply = link.getresponse()
        if path.startswith("watch"):
            return reply.status, next(line for line in reply if line.startswith(b"event:"))
        return reply.status, reply.read()


def test_both_clients_lose_their_sessions_and_locks(shell):
    states, states_async = [], []

    async def run_through_a_restore(service):
        async with AsyncClient.local(shell.folder, timeout=BOUND_S, session_ttl=DAY_S) as other:
            other.add_listener(states_async.append)
            await other.set("workers/7", "here", bind=True)
            with Lock(service, "given back"):
                shell.document("snapshot", "save", "saved")
            held = Lock(service, "taken later").acquire()

            assert restore(shell)["bound_keys"] == 2

            await other.set("a", "b")
            service.set("a", "b")
            await asyncio.to_thread(
                wait_until, lambda: State.LOST in states_async, "the session is lost"
            )
            return held

    with Client.local(shell.folder, timeout=BOUND_S, session_ttl=DAY_S) as service:
        service.add_listener(states.append)
        held = asyncio.run(run_through_a_restore(service))

        wait_until(lambda: State.LOST in states, "the session is lost")
        assert held.lost
        assert service.get("workers/7") is None
        for name in ("given back", "taken later"):
            assert Lock(service, name).acquire(timeout=BOUND_S).fence.create_rev > 2**50
        with pytest.raises(Fenced):
            service.set("a", "c", fence=held.fence)


@pytest.mark.parametrize(
    "shell", [SMALL_LOG + "gateway: {http: auto}"], indirect=True, ids=["gateway"]
)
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
    monkeypatch.setattr("raftcache.storage.restore.time", an_hour_later)

    assert restore(shell)["expired_keys"] == 1
    assert shell("keys")[1] == ""
    assert restore(shell, "--keep-ttl")["keys"] == 1
    assert 0 < shell.document("get", "token")["ttl_ms"] <= 3_600_000


@pytest.mark.parametrize("shell", ["storage: {durability: memory}"], indirect=True, ids=["memory"])
def test_cluster_in_memory_is_saved_and_restored_to_disk(shell):
    shell.document("set", "greeting", "hello")
    shell.document("snapshot", "save", "saved")
    (shell.folder / "cluster.yaml").write_text(ONE_NODE)
    restore(shell)
    assert shell("get", "greeting")[1] == "hello\n"


@pytest.mark.parametrize("shell", ["gateway: {redis: auto}"], indirect=True, ids=["gateway"])
@pytest.mark.usefixtures("checked_dry_runs")
def test_the_first_start_after_a_restore_reports_no_edit(shell):
    shell.document("snapshot", "save", "saved")
    shell.document("snapshot", "restore", "saved", "--wipe")

    assert shell.document("up")["applied"] == []


def test_keys_age_until_the_first_start_and_only_that_up_reports_it(shell, monkeypatch):
    def two_hours_ago(boot_id, boot_ms, wall_ms, stopped_ms):
        return ClockRecord(boot_id, boot_ms - 7_201_000, wall_ms - 7_201_000, stopped_ms)

    shell.document("set", "token", "secret", "--ttl", "1h")
    shell.document("snapshot", "save", "saved")
    monkeypatch.setattr("raftcache.storage.restore.ClockRecord", two_hours_ago)
    assert shell.document("snapshot", "restore", "saved", "--wipe")["keys"] == 1

    said = shell("up")[1]
    assert "times to live have counted the 2 h" in said
    assert "clock" not in said
    assert shell("keys")[1] == ""
    assert shell.document("up")["clock_gap_ms"] == 0
