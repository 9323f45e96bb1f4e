"""The plan of `up` for each state of a cluster and each edit, without processes or files."""

from copy import deepcopy

import pytest
from msgspec.structs import replace

from orchestrator.admin.cluster import ASKED, PLANNED, MembershipChange
from orchestrator.admin.observe.view import ProcessView, view_of
from orchestrator.hosting.config.spec import Spec
from orchestrator.hosting.folder.state import new_state
from orchestrator.hosting.lifecycle.planning.inputs import Observed, Request
from orchestrator.hosting.lifecycle.planning.planner import make_plan
from orchestrator.hosting.lifecycle.start import _Executor
from orchestrator.hosting.supervision.gateway import set_addresses
from raftcache.alarms import DISK_FULL
from raftcache.settings import MIB
from tests.support.observed import observed

pytestmark = pytest.mark.feature("sizes")

BUILD = "1.1.0+0"
VALUE = {"value_bytes": 2 * MIB}
PORT = {"base_port": 7800}
AUTO = {"base_port": None}
NAME = {"cluster": "shop"}
MEMORY = {"durability": "memory"}
REDIS = {"redis_host": "127.0.0.1"}
START, ROLL = "start n1 n2 n3", "restart n1 n2 n3"
FULL = "down && up"
SAVE = "snapshot save data.snapshot"
REBUILD = f"down && {SAVE} --offline && snapshot restore data.snapshot --wipe --nodes {{}} && up"
EXPORT = "export data.jsonl && {} && import data.jsonl"


def cluster(nodes="", settings=(), state=(), size=3, **observations):
    """Return the file and the observation of a cluster whose nodes are in these states.

    Without ``nodes``, it is stopped. If n1 is ready, it leads, and has 10 MiB of data.
    """
    states = {f"n{number}": word for number, word in enumerate(nodes.split(), 1)}
    spec = Spec(**{"nodes": len(states) or size} | dict(settings))
    stored = new_state(spec, len(states) or size, 7400)
    stored = replace(stored, **{"bootstrapped": True} | dict(state))
    set_addresses(stored, spec)
    processes = {
        name: ProcessView(word, None if word == "down" else 1) for name, word in states.items()
    }
    replies = {
        name: reply(name, states) for name in states if states[name] in {"ready", "behind", "full"}
    }
    view = view_of(stored, replies, processes, supervisor_running=True) if nodes else None
    return spec, replace(observed(stored, spec, view), **observations)


def reply(name, states):
    leader = {"id": "n1"} if states["n1"] == "ready" else None
    return {
        "role": "leader" if leader and name == "n1" else "follower",
        "term": 1,
        "leader": leader,
        "caught_up": states[name] == "ready",
        "alarms": [DISK_FULL] * (states[name] == "full"),
        "build": BUILD,
        "sizes": {"bytes": 10 * MIB},
    }


def healthy(**details):
    return cluster("ready ready ready", **details)


def leaderless(size, **details):
    names = [f"n{number}" for number in range(1, size + 1)]
    return cluster("behind " * size, stuck=names, is_serving=False, **details)


def displaced(**details):
    return cluster(is_displaced=True, free_base_port=10_400, **details)


def plan_of(described, edit):
    """Plan for an edit, in which the names of options begin with two dashes."""
    spec, seen = described
    options = {name[2:]: value for name, value in edit.items() if name.startswith("--")}
    spec = replace(spec, **{name: edit[name] for name in edit if not name.startswith("--")})
    before = deepcopy(seen)
    plan = make_plan(Request(spec=spec, build=BUILD, **options), seen)
    assert seen == before, "the planner changes nothing"
    return plan


def steps_of(plan):
    return ", ".join(" ".join([step.action, *step.nodes]) for step in plan.steps)


def advice_of(refusal):
    remedy = next(remedy for remedy in refusal.remedies if remedy.edits or remedy.commands)
    return " && ".join([*map(": ".join, remedy.edits), *remedy.commands])


def adding(step):
    return {"change": MembershipChange(words="add", step=step, added=["n4"])}


@pytest.mark.parametrize(
    ("described", "edit", "steps", "changes"),
    [
        ((Spec(), Observed()), {}, f"create, {START}", ""),
        (
            (Spec(), Observed(wiped="it")),
            {"--wipe": True, "--nodes": 1},
            "wipe, create, start n1",
            "",
        ),
        (cluster(), {}, START, ""),
        (cluster(), VALUE, START, "limits.value"),
        (cluster(), {"durability": "os"}, START, "storage.durability"),
        (cluster(), {"authentication": True, "restart": "never"}, START, "authentication restart"),
        (cluster(), {"cache_bytes": MIB}, f"{START}, evict", "cache.max_bytes"),
        (cluster(), NAME, START, "cluster"),
        (cluster(move_obstacle="a link"), NAME, START, "cluster"),
        (cluster(), {"host": "127.0.0.2"}, f"move, {START}", "host"),
        (
            cluster(),
            NAME | PORT | {"nodes": 5},
            f"move, {START}, add n4 n5",
            "cluster base_port nodes",
        ),
        (cluster(), AUTO, START, ""),
        (displaced(), AUTO, f"move, {START}", "base_port"),
        (displaced(settings=AUTO), {}, START, ""),
        (displaced(other_cluster="/a", records_file=False), AUTO, f"move, {START}", "base_port"),
        (cluster(state={"bootstrapped": False}), PORT, f"reset, create, {START}", "base_port"),
        (cluster(settings=MEMORY), PORT, f"reset, create, {START}", "base_port"),
        (
            cluster("down", MEMORY),
            {"durability": "os"},
            "reset, create, start n1",
            "storage.durability",
        ),
        (cluster("ready down down", MEMORY), {}, "start n2 n3", ""),
        (cluster(size=4, state=adding(ASKED)), {}, f"{START} n4, finish_change", ""),
        (cluster(size=4, state=adding(PLANNED), settings={"nodes": 3}), {}, START, ""),
        (healthy(), {}, "", ""),
        (healthy(settings={"nodes": 5}), {}, "", ""),
        (healthy(), VALUE, ROLL, "limits.value"),
        (healthy(), {"cache_bytes": 10 * MIB}, "", "cache.max_bytes"),
        (healthy(), {"cache_bytes": 10 * MIB - 1}, "evict", "cache.max_bytes"),
        (healthy(settings={"eviction": "none"}), {"cache_bytes": MIB}, "", "cache.max_bytes"),
        (
            healthy(file_limit=99, supervisor_file_limit=1256),
            {"clients": 1000},
            ROLL,
            "limits.clients",
        ),
        (healthy(), REDIS, "start_gateway", ""),
        (healthy(settings=REDIS), {"redis_host": ""}, "stop_gateway", ""),
        (healthy(settings=REDIS, gateway_must_restart=True), {}, "restart_gateway", ""),
        (cluster("ready"), VALUE | {"nodes": 3}, "add n2 n3, restart n1", "nodes limits.value"),
        (cluster("ready down paused"), VALUE, "start n2, resume n3, restart n1 n3", "limits.value"),
        (leaderless(3), {}, "", ""),
        (cluster("full"), {"segment_bytes": MIB}, "restart_stuck n1", "storage.segment"),
        (leaderless(3), VALUE, "restart_stuck n1 n2 n3", "limits.value"),
        (leaderless(1), VALUE, "restart_stuck n1", "limits.value"),
        (cluster("ready ready behind"), VALUE, ROLL, "limits.value"),
        (
            cluster("ready ready behind", stuck=["n3"]),
            VALUE,
            "restart_stuck n3, restart n1 n2",
            "limits.value",
        ),
        (cluster("ready silent behind", stuck=["n3"]), VALUE, ROLL, "limits.value"),
    ],
)
def test_a_safe_edit_is_applied(described, edit, steps, changes):
    plan = plan_of(described, edit)

    assert (steps_of(plan), [change.setting for change in plan.changes]) == (steps, changes.split())
    assert plan.refusals == plan.left_out == []


@pytest.mark.parametrize(
    ("described", "edit", "settings", "advice"),
    [
        (cluster("ready ready"), VALUE, "limits.value", "restart --rolling"),
        (cluster("ready behind", stuck=["n2"]), VALUE, "limits.value", "restart --rolling"),
        (healthy(settings=MEMORY), VALUE, "limits.value", "restart --rolling"),
        (leaderless(3, settings=MEMORY), VALUE, "limits.value", "restart --rolling"),
        (cluster("ready", MEMORY), VALUE, "limits.value", EXPORT.format(FULL)),
        (leaderless(3, builds={"n1": "1.1.0+1"}), VALUE, "limits.value", "restart --rolling"),
        (healthy(builds={"n1": "1.1.0+1"}, starts_other_build=True), VALUE, "limits.value", FULL),
        (healthy(), VALUE | {"restart": "never"}, "restart limits.value", FULL),
        (cluster("full"), VALUE, "limits.value", "restart --rolling"),
        (healthy(), {"nodes": 1}, "nodes", "scale 1"),
        (healthy(), {"--slow": 2}, "--slow", f"{FULL} --slow 2"),
    ],
)
def test_an_unsafe_edit_is_left_out(described, edit, settings, advice):
    plan = plan_of(described, edit)

    assert plan.steps == plan.changes == plan.refusals == []
    assert [name for edit in plan.left_out for name in edit.settings] == settings.split()
    assert set(map(advice_of, plan.left_out)) == {advice}


TAKEN = {"used_ports": {"base_port": "in use"}, "suggested_base_port": 10_400}


@pytest.mark.parametrize(
    ("described", "edit", "advice"),
    [
        (healthy(), NAME, FULL),
        (healthy(), PORT, FULL),
        (healthy(), {"authentication": True}, FULL),
        (healthy(settings=MEMORY), PORT, EXPORT.format(FULL)),
        (healthy(move_obstacle="a link"), PORT, REBUILD.format(3)),
        (cluster(move_obstacle="a link"), PORT | {"nodes": 5}, REBUILD.format(5)),
        (cluster(move_obstacle="a link", settings={"nodes": 5}), PORT, REBUILD.format(3)),
        (cluster(records_file=False), NAME | {"nodes": 1}, REBUILD.format(1)),
        (cluster(**TAKEN), {}, "base_port: 10400"),
        (healthy(missing_bytes_for_move=1), PORT, "base_port: 7400"),
        (healthy(missing_bytes_for_move=1), NAME, FULL),
        (healthy(missing_bytes_for_move=1, **TAKEN), {"nodes": 5}, "base_port: 10400"),
        (cluster(has_lost_majority=True), PORT, "base_port: 7400 && recover"),
        (cluster(has_lost_majority=True), MEMORY, "storage.durability: fsync && recover"),
        (healthy(**TAKEN), PORT, f"base_port: 10400 && {FULL}"),
        (healthy(used_ports={"gateway.redis": "in use"}), {}, "gateway.redis: auto"),
        (healthy(supervisor_file_limit=1256), {"clients": 1001}, FULL),
        (cluster(file_limit=1256), {"clients": 1001}, "limits.clients: 1000"),
        (healthy(file_limit=1256), NAME, "limits.clients: 1000"),
        (healthy(missing_bytes=1), {"segment_bytes": 32 * MIB}, "storage.segment: 16MiB"),
        (healthy(), MEMORY | NAME, EXPORT.format("up --wipe --nodes 3")),
        (
            cluster(),
            MEMORY,
            f"down && {SAVE} --offline && up --wipe --nodes 3 && import data.snapshot",
        ),
        (
            cluster("ready down down", MEMORY),
            {"durability": "os", "nodes": 5},
            f"{SAVE} && down && snapshot restore data.snapshot --wipe --nodes 5 && up",
        ),
        (healthy(), {"--nodes": 5}, "up && scale 5"),
        (cluster(is_recovering=True), {}, "recover"),
        (cluster(state={"restoring": "/a"}), {}, "snapshot restore /a --nodes 3"),
    ],
)
def test_an_impossible_edit_is_refused(described, edit, advice):
    assert advice_of(plan_of(described, edit).refusals[0]) == advice


@pytest.mark.parametrize("size", [1, 2, 4, 5])
@pytest.mark.parametrize("durability", ["fsync", "memory"])
def test_a_cluster_keeps_the_size_that_a_command_has_chosen_at_other_ports(size, durability):
    plan = plan_of(cluster(size=size, settings={"nodes": 3, "durability": durability}), PORT)

    assert (plan.actual_spec.nodes, plan.state.nodes[0].client) == (size, "tcp://127.0.0.1:7801")


def test_the_result_names_a_node_that_was_paused_before_it_got_an_edit():
    spec, before = cluster("ready ready paused")
    _, after = healthy(settings=VALUE)
    executor = _Executor(None, Request(spec=spec), 0, print)

    [applied] = executor._applied(plan_of((spec, before), VALUE), before, after)

    assert applied.processes == ["n1", "n2", "n3"]
