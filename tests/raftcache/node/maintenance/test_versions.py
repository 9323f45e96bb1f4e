"""Upgrades of the command version, and detection of diverged state."""

from typing import Any

import pytest

from orchestrator.hosting.supervision.supervisor import NEVER_RESTARTED
from orchestrator.verification.simulation.cluster import SimulatedCluster
from orchestrator.verification.simulation.invariants import messages
from raftcache.common.system.parent_watch import ParentWatch
from raftcache.node import main
from raftcache.node.maintenance import versions as cluster_versions
from raftcache.node.maintenance.state_check import GRID
from raftcache.node.settings_file import Settings
from raftcache.store import machine
from raftcache.store.machine import StateDiverged
from raftcache.store.model import commands
from raftcache.store.model.commands import (
    COMMAND_VERSION,
    RaiseVersion,
    UnknownCommands,
    encode_commands,
)
from raftcache.store.snapshots.format import UnknownContents
from tests.support.simulated_nodes import (
    ask_with_retries,
    elected,
    fill,
    keep_copies,
    lose,
    versions,
)

NEXT = COMMAND_VERSION + 1
APPEND: dict[str, Any] = {"op": "append", "key": b"k", "value": b"v"}


@pytest.fixture
def next_release(monkeypatch: pytest.MonkeyPatch) -> None:
    """Invent a release that reads the next version, in which ``append`` is the new command."""
    for module in (machine, cluster_versions, messages):
        monkeypatch.setattr(module, "COMMAND_VERSION", NEXT)
    monkeypatch.setattr(commands.Append, "since", NEXT)
    for decoders in (commands._DECODERS, commands._STAMPED_DECODERS):
        monkeypatch.setitem(decoders, bytes([0x93, NEXT]), commands._decoder(NEXT))


def start(cluster: SimulatedCluster, name: str, version: int) -> None:
    """Start or restart a node with a release that reads this version."""
    if cluster.hosts[name].is_running:
        cluster.kill(name)
    cluster.start(name).server.maintenance.versions.own = version


def led_by_n1(**others: int) -> SimulatedCluster:
    """Return a cluster whose leader n1 reads the next version, and whose other nodes read these."""
    cluster = SimulatedCluster(1)
    for name, version in {"n1": NEXT, **others}.items():
        start(cluster, name, version)
    if (leader := cluster.elect()) != "n1":
        assert cluster.ask(leader, "leader_transfer", admin=True, to="n1")["ok"]
    assert cluster.elect() == "n1"
    return cluster


def assert_waits_for(cluster: SimulatedCluster, names: str) -> None:
    """Assert that only the new command is refused, with the names of these members."""
    cluster.run_ms(1_000)
    assert versions(cluster) == {COMMAND_VERSION}
    for process in cluster.running:
        reply = cluster.ask(process.name, **APPEND)
        assert (reply["error"], reply["applied"]) == ("unsupported", "no")
        assert reply["message"].endswith(f"confirmed for {names}: start or upgrade these nodes")
        assert cluster.ask(process.name, "set", key=b"other", value=b"v", ttl_ms=1_000)["ok"]


def assert_is_raised(cluster: SimulatedCluster) -> None:
    cluster.run_until(lambda: versions(cluster) == {NEXT})
    assert ask_with_retries(cluster, "n2", APPEND)["ok"]


@pytest.mark.usefixtures("next_release")
def test_the_next_version_waits_until_every_member_is_upgraded() -> None:
    cluster = led_by_n1(n2=COMMAND_VERSION, n3=COMMAND_VERSION)
    assert_waits_for(cluster, "n2, n3")
    start(cluster, "n2", NEXT)
    assert_waits_for(cluster, "n3")

    start(cluster, "n3", NEXT)

    assert_is_raised(cluster)


@pytest.mark.usefixtures("next_release")
def test_the_next_version_waits_for_a_member_that_never_answered() -> None:
    cluster = led_by_n1(n2=NEXT)
    assert_waits_for(cluster, "n3")

    start(cluster, "n3", NEXT)

    assert_is_raised(cluster)


@pytest.mark.usefixtures("next_release")
def test_the_next_version_waits_for_a_member_that_returns_with_the_previous_release() -> None:
    cluster = led_by_n1(n2=NEXT, n3=COMMAND_VERSION)
    start(cluster, "n2", COMMAND_VERSION)
    cluster.elect()
    start(cluster, "n3", NEXT)
    assert_waits_for(cluster, "n2")

    start(cluster, "n2", NEXT)

    assert_is_raised(cluster)


@pytest.mark.usefixtures("next_release")
@pytest.mark.parametrize(
    "request_",
    [
        {"op": "batch", "ops": [{"op": "incr", "key": b"n"}, APPEND]},
        {"op": "txn", "else": [APPEND]},
        {"op": "group", "do": [{"op": "group", "do": [APPEND]}]},
    ],
    ids=lambda request: request["op"],
)
def test_a_request_that_contains_a_new_command_waits_too(request_: dict[str, Any]) -> None:
    cluster = led_by_n1(n2=NEXT)

    reply = cluster.ask("n1", **request_)

    assert (reply["error"], reply["applied"]) == ("unsupported", "no")
    start(cluster, "n3", NEXT)
    assert_is_raised(cluster)
    assert cluster.ask("n1", **request_)["ok"]


@pytest.mark.usefixtures("next_release")
def test_cluster_version_never_decreases() -> None:
    cluster = led_by_n1(n2=NEXT, n3=NEXT)
    assert_is_raised(cluster)
    for name in cluster.names:
        cluster.kill(name)

    cluster.start("n2")
    cluster.start("n3")
    cluster.elect()

    assert cluster.ask("n2", **APPEND)["ok"]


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


@pytest.mark.usefixtures("next_release")
def test_a_restarted_leader_calls_no_operation_unsupported_before_it_has_applied_its_log():
    cluster, _, _ = elected()
    assert_is_raised(cluster)
    for name in cluster.names:
        cluster.kill(name)
    for name in cluster.names[:2]:
        cluster.start(name)
    lose(cluster, lambda _source, _target, frame: any(map(has_entries, frame.messages)))
    cluster.run_until(lambda: any(process.server.raft.is_leader for process in cluster.running))
    [leader] = [process.name for process in cluster.running if process.server.raft.is_leader]

    reply = cluster.ask(leader, **APPEND)

    assert (reply["error"], reply["applied"]) == ("overloaded", "no")


def has_entries(message):
    return bool(getattr(message, "entries", None))
