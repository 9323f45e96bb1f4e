"""Upgrades of the command version, and detection of diverged state."""

from typing import Any

import pytest

from orchestrator.hosting.supervision.supervisor import NEVER_RESTARTED
from orchestrator.verification.simulation.cluster import SimulatedCluster
from raftcache.common.system.parent_watch import ParentWatch
from raftcache.node import main
from raftcache.node.maintenance.state_check import GRID
from raftcache.node.settings_file import Settings
from raftcache.raft.types import EntryKind
from raftcache.store.machine import StateDiverged
from raftcache.store.model.commands import (
    COMMAND_VERSION,
    RaiseVersion,
    UnknownCommands,
    encode_commands,
    stamp_of,
)
from raftcache.store.snapshots.format import UnknownContents
from tests.support.simulated_nodes import elected, fill, keep_copies, lose, versions

TTL: dict[str, Any] = {"op": "set", "key": b"k", "value": b"v", "ttl_ms": 1_000}


def stamps(cluster: SimulatedCluster, name: str) -> list[int | None]:
    """Return the stamps of the commands in a node's log."""
    entries = cluster.process(name).server.raft.state.log.entries
    return [stamp_of(entry.data) for entry in entries if entry.kind is EntryKind.COMMANDS]


@pytest.mark.parametrize("old", ["n1", "n2"])
def test_member_with_an_old_release_blocks_the_version_upgrade(old: str) -> None:
    cluster = SimulatedCluster(1).up()
    cluster.process(old).server.maintenance.versions.own = 1
    leader = cluster.elect()
    assert leader == "n3", "with this seed; an old leader would propose nothing new anyway"
    cluster.run_ms(1_000)

    for node in cluster.names:
        reply = cluster.ask(node, **TTL)
        assert (reply["error"], reply["applied"]) == ("unsupported", "no")
        assert old in reply["message"]
        assert cluster.ask(node, "set", key=b"k", value=b"v")["ok"]
    assert versions(cluster) == {1}
    assert set(stamps(cluster, leader)) == {None}
    run = cluster.process(leader).server.store.begin_snapshot()
    assert run.contents_version == 1
    run.abort()

    cluster.process(old).server.maintenance.versions.own = COMMAND_VERSION
    cluster.run_until(lambda: versions(cluster) == {COMMAND_VERSION})
    assert cluster.ask(old, **TTL)["ok"]


def test_member_that_never_answered_blocks_the_version_upgrade() -> None:
    cluster = SimulatedCluster(1)
    cluster.start("n1")
    cluster.start("n2")
    cluster.elect()

    reply = cluster.ask("n1", **TTL)
    assert reply["error"] == "unsupported"
    assert "n3" in reply["message"]
    cluster.start("n3")
    cluster.run_until(lambda: versions(cluster) == {COMMAND_VERSION})
    assert cluster.ask("n3", **TTL)["ok"]


def test_cluster_version_never_decreases() -> None:
    cluster, leader, _ = elected()
    cluster.run_until(lambda: versions(cluster) == {COMMAND_VERSION})
    for name in cluster.names:
        cluster.kill(name)
    others = [name for name in cluster.names if name != leader]
    for name in others:
        cluster.start(name)
    cluster.elect()

    assert cluster.ask(others[0], **TTL)["ok"]


def test_a_node_that_meets_a_version_that_it_does_not_know_stops() -> None:
    cluster, leader, _ = elected()
    cluster.run_until(lambda: versions(cluster) == {COMMAND_VERSION})
    defects: dict[str, Exception] = {}
    cluster.on_defect = defects.__setitem__
    server = cluster.process(leader).server
    raised = [RaiseVersion(COMMAND_VERSION + 1)]

    server.raft.propose(encode_commands(raised, server.maintenance.time.now_ms))
    cluster.run_until(lambda: leader in defects)

    assert isinstance(defects[leader], UnknownCommands)
    assert "run a newer release on this node" in str(defects[leader])


def write_past(cluster: SimulatedCluster, node: str, entries: int) -> None:
    """Write until this many entries have been added."""
    fill(cluster, node, entries, size=1)


@pytest.mark.parametrize("who", ["leader", "follower"])
def test_node_with_diverged_state_stops(who: str) -> None:
    cluster, leader, others = elected()
    astray = leader if who == "leader" else others[0]
    cluster.checks.enabled = False  # The nodes must detect it, not the simulator.
    defects: dict[str, Exception] = {}
    cluster.on_defect = defects.__setitem__
    keyspace = cluster.process(astray).server.store.keyspace
    keyspace.put(b"bit rot", b"", keyspace.get(b"bit rot"))

    write_past(cluster, others[1], GRID + 1)
    cluster.run_until(lambda: astray in defects)

    assert isinstance(defects[astray], StateDiverged)
    assert list(defects) == [astray]
    cluster.elect()
    sound = [process.server for process in cluster.running]
    assert len(sound) == 2
    if who == "follower":
        [server] = [server for server in sound if server.raft.is_leader]
        [alarm] = server.maintenance.state_checker.alarms
        assert f"bin/cluster replace {astray}" in alarm


@pytest.mark.slow
def test_states_that_are_equal_raise_no_alarm_and_cost_few_entries() -> None:
    cluster, leader, _ = elected()
    told = keep_copies(cluster, lambda _source, _target, frame: bool(frame.digests))
    write_past(cluster, leader, 3 * GRID)
    cluster.run_ms(3_000)

    server = cluster.process(leader).server
    assert len(told) == 2 * 3, "each follower tells once of each state that is compared"
    assert server.maintenance.state_checker.alarms == []
    assert server.store.last_applied <= 3 * GRID + 8
    assert cluster.ask(leader, "status")["alarms"] == []


def test_divergence_without_a_majority_raises_an_alarm() -> None:
    cluster, leader, others = elected()
    cluster.checks.enabled = False
    for count, name in enumerate(others, start=1):
        keyspace = cluster.process(name).server.store.keyspace
        for _ in range(count):
            keyspace.put(b"bit rot", b"", keyspace.get(b"bit rot"))
    write_past(cluster, leader, GRID + 1)

    cluster.run_until(lambda: bool(cluster.process(leader).server.maintenance.state_checker.alarms))

    [alarm] = cluster.ask(leader, "status")["alarms"]
    assert alarm.startswith("diverged: ")
    assert "no majority" in alarm

    cluster.kill(leader)
    cluster.start(leader)
    cluster.run_ms(3_000)
    assert cluster.ask(cluster.elect(), "status")["alarms"] == [alarm]


@pytest.mark.parametrize(
    ("error", "code", "advice"),
    [
        (StateDiverged("after entry 64 …"), main.EXIT_DIVERGED, "bin/cluster replace n2"),
        (UnknownCommands("run a newer release on this node"), main.EXIT_REFUSED, "newer release"),
        (UnknownContents("run the release that wrote it"), main.EXIT_REFUSED, "that wrote it"),
    ],
)
def test_fatal_error_logs_advice_and_exits_with_a_no_restart_code(
    error: Exception,
    code: int,
    advice: str,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    def serve(*_: object, **__: object) -> int:
        raise error

    settings = Settings(
        format=1,
        cluster="demo",
        cluster_id="0" * 32,
        node_id="n2",
        incarnation=1,
        directory="nowhere",
        client_endpoint="",
        peer_endpoint="",
        events_endpoint="",
        admin_endpoint="",
    )
    monkeypatch.setattr(main, "read_settings", lambda _: settings)
    monkeypatch.setattr(main, "open_data_directory", lambda _: None)
    monkeypatch.setattr(main, "_raise_file_limit", lambda _: None)
    monkeypatch.setattr(main, "_serve", serve)

    assert main.main(["settings.json"], ParentWatch()) == code
    assert code in NEVER_RESTARTED
    assert advice in caplog.text


@pytest.mark.parametrize(
    "request_",
    [
        {"op": "append", "key": b"k", "value": b"1"},
        {"op": "incr", "key": b"k", "strict": True},
        {"op": "delete_range", "prefix": b"k", "keep_bound": True},
        {"op": "incr_float", "key": b"k", "by": b"1"},
        {"op": "copy", "key": b"k", "target": b"other"},
        {"op": "set_deadline", "key": b"k", "ttl_ms": 1},
        {"op": "mark", "key": b"k"},
        {"op": "group", "do": [{"op": "delete", "key": b"k"}]},
        {"op": "txn", "then": [{"op": "stat", "key": b"k"}]},
    ],
    ids=lambda request: request["op"],
)
def test_operations_of_version_5_wait_for_all_members(request_: dict[str, object]) -> None:
    cluster = SimulatedCluster(1).up()
    cluster.process("n1").server.maintenance.versions.own = 4
    leader = cluster.elect()
    cluster.run_until(lambda: versions(cluster) == {4})

    reply = cluster.ask(leader, **request_)

    assert (reply["error"], reply["applied"]) == ("unsupported", "no")
    assert "n1" in reply["message"]
    cluster.process("n1").server.maintenance.versions.own = COMMAND_VERSION
    cluster.run_until(lambda: versions(cluster) == {COMMAND_VERSION})
    assert cluster.ask(leader, **request_)["ok"]


LONG = b"k" * 1_025


@pytest.mark.parametrize("version", [1, 5])
@pytest.mark.parametrize(
    "request_",
    [
        {"op": "set", "key": LONG, "value": b"1"},
        {"op": "incr", "key": LONG},
        {"op": "copy", "key": b"k", "target": LONG},
        {"op": "batch", "ops": [{"op": "set", "key": LONG, "value": b"1"}]},
        {"op": "txn", "else": [{"op": "append", "key": LONG, "value": b"1"}]},
        {"op": "group", "do": [{"op": "group", "do": [{"op": "incr", "key": LONG}]}]},
    ],
    ids=lambda request: request["op"],
)
def test_long_keys_wait_for_all_members(request_: dict[str, object], version: int) -> None:
    cluster = SimulatedCluster(1).up()
    cluster.process("n1").server.maintenance.versions.own = version
    leader = cluster.elect()
    cluster.run_until(lambda: versions(cluster) == {version})

    reply = cluster.ask(leader, **request_)

    assert (reply["error"], reply["applied"]) == ("unsupported", "no")
    assert reply["message"].startswith("a key of more than 1024 bytes needs support on every node")
    assert cluster.ask(leader, op="set", key=LONG[1:], value=b"1")["ok"]
    assert cluster.ask(leader, op="delete", key=LONG)["deleted"] == 0
    cluster.process("n1").server.maintenance.versions.own = COMMAND_VERSION
    cluster.run_until(lambda: versions(cluster) == {COMMAND_VERSION})
    assert cluster.ask(leader, **request_)["ok"]


def test_a_restarted_leader_calls_no_operation_unsupported_before_it_has_applied_its_log():
    cluster, _, _ = elected()
    cluster.run_until(lambda: versions(cluster) == {COMMAND_VERSION})
    for name in cluster.names:
        cluster.kill(name)
    for name in cluster.names[:2]:
        cluster.start(name)
    lose(cluster, lambda _source, _target, frame: any(map(has_entries, frame.messages)))
    cluster.run_until(lambda: any(process.server.raft.is_leader for process in cluster.running))
    [leader] = [process.name for process in cluster.running if process.server.raft.is_leader]

    reply = cluster.ask(leader, "session_open", ttl_ms=1_000)

    assert (reply["error"], reply["applied"]) == ("overloaded", "no")


def has_entries(message):
    return bool(getattr(message, "entries", None))
