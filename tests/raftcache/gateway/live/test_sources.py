"""What the live page learns about processes and logs, and which commands it may run."""

import asyncio
import json
from types import SimpleNamespace

import pytest

from raftcache.gateway.live import events, logs, processes
from raftcache.gateway.live.incidents import Incidents
from raftcache.gateway.live.logs import LogFollower
from raftcache.gateway.live.processes import ProcessChange, ProcessState, ProcessWatch
from raftcache.gateway.settings import NodeAddress, Settings
from tests.raftcache.gateway.fake_command import BEARER, command_calls, routes
from tests.support.fake_node import FakeNode
from tests.support.gateway import Running, Store
from tests.support.waiting import BOUND_S

NODE_COUNTS = {
    **dict.fromkeys(("kill", "stop", "pause", "isolate", "partition", "remove"), (1, 2)),
    **dict.fromkeys(("start", "resume", "heal"), (0, 1, 2)),
    **dict.fromkeys(("slow", "lossy"), (1, 2)),
    "transfer": (0, 1),
    "add": (0,),
}
"""With how many of three nodes each command is tried successfully, up to two."""


def event(kind, t_ms, node="n1", **fields):
    return {"kind": kind, "t_ms": t_ms, "node": node, **fields}


def test_the_state_of_a_node_follows_its_processes(monkeypatch):
    kernel, watch = {}, ProcessWatch()
    monkeypatch.setattr(processes, "process_state", lambda pid: ProcessState(kernel[pid], 1))

    def changes(now_ms, pid, state, *heard):
        kernel[pid] = state
        for one in heard:
            watch.on_event(one)
        found = watch.look(["n1", "n2"], lambda: now_ms)
        return [(one.process.state, one.after_ms, one.noticed_ms) for one in found]

    assert changes(10, 7, "running") == changes(20, 7, "running", event("status", 15, pid=7)) == []
    assert changes(30, 7, "paused") == [("paused", 20, 30)]
    assert changes(40, 7, "paused") == []
    assert changes(50, 7, "running") == [("running", 30, 50)]
    assert changes(60, 7, "running", event("stopping", 55), event("status", 56, pid=7)) == []
    assert changes(70, 7, "ended") == [("stopped", 60, 70)]
    assert changes(80, 7, "ended", event("ready", 75)) == [("running", 70, 80)]
    assert changes(90, 8, "running", event("status", 85, pid=8)) == []
    assert changes(100, 8, "ended") == [("ended", 90, 100)]
    assert watch.states["n2"].state == "unknown"
    assert changes(110, 9, "running", event("status", 105, pid=9)) == [("running", 100, 110)]
    monkeypatch.setattr(processes, "injected_ending", lambda _: "killed")
    assert changes(120, 9, "running") == []
    assert changes(130, 9, "ended") == [("killed", 120, 130)]
    monkeypatch.setattr(processes, "injected_ending", lambda _: "")
    assert changes(132, 9, "ended") == []
    assert changes(140, 10, "running", event("status", 135, pid=10)) == [("running", 130, 140)]
    assert changes(145, 10, "running") == []
    assert changes(150, 10, "ended") == [("ended", 145, 150)]


def test_a_process_that_ends_while_the_gateway_is_stalled_is_not_taken_for_a_new_process(
    monkeypatch,
):
    states = iter(["running", "ended"])
    monkeypatch.setattr(processes, "process_state", lambda _: ProcessState(next(states), 1))
    watch = ProcessWatch()
    watch.on_event(event("status", 5, pid=7))
    watch.look(["n1"], iter([10, 15]).__next__)

    watch.on_event(event("state", 30))
    [change] = watch.look(["n1"], iter([20, 40]).__next__)

    assert (change.process.state, change.after_ms, change.noticed_ms) == ("ended", 10, 40)


@pytest.mark.parametrize(
    ("state", "seen", "at_ms"),
    [
        ("running", [], 200),
        ("running", [event("ready", 100), event("ready", 120, "n2"), event("ready", 150)], 150),
        ("ended", [event("leader_gone", 90, "n2"), event("role", 110, "n2")], 200),
        ("ended", [event("leader_lost", 130, "n2"), event("leader_gone", 140, "n3")], 130),
        ("stopped", [event("leader_lost", 130, "n2"), event("leader_gone", 140, "n3")], 140),
        ("paused", [event("leader_lost", 130, "n2"), event("commit", 150)], 200),
        ("ended", [event("leader_gone", 130, "n2"), event("log", 131)], 130),
        ("running", [event("log", 110), event("ready", 150)], 150),
    ],
)
def test_the_time_of_a_change_comes_from_the_events_between_two_looks(state, seen, at_ms):
    assert ProcessChange("n1", ProcessState(state, 0), 100, 200).time(seen) == at_ms


@pytest.mark.parametrize("how", ["truncated", "replaced by a longer file"])
def test_only_the_end_of_the_first_log_is_read_and_all_of_the_next(tmp_path, monkeypatch, how):
    monkeypatch.setattr(logs, "PAST_BYTES", 8)
    log = tmp_path / "n1.log"
    log.write_text("older\n" * 5 + "last\nhal")
    follower = LogFollower("n1", str(log))
    assert [one["line"] for one in follower.new_events()] == ["last"]

    lines = ["newer"] * (3 if how == "truncated" else 30)
    if how != "truncated":
        log.rename(tmp_path / "n1.log.1")
    log.write_text("\n".join([*lines, ""]))

    assert [one["line"] for one in follower.new_events()] == lines


def test_the_history_of_frames_is_limited_in_bytes(monkeypatch):
    monkeypatch.setattr(events, "HISTORY_BYTES", 6)
    history = events._History()

    for data in (b"[1]", b"[2]", b"[3]", b"[4]"):
        history.add(data)

    assert [frame.data for frame in history.after(0)] == [b"[3]", b"[4]"]


def test_events_are_collected_exactly_while_somebody_follows_them(monkeypatch):
    """This also holds if a frame takes longer than LINGER_SECONDS."""
    for name, value in (("LINGER_SECONDS", 0), ("FRAME_SECONDS", 0.001), ("MEMBERS_MS", 0)):
        monkeypatch.setattr(events, name, value)
    monkeypatch.setattr(events, "HOLD_MS", 0)
    settings = Settings(format=1, cluster="c", host="", port=0, nodes=[])

    async def follow():
        context = SimpleNamespace(settings=settings)
        live, last = events.LiveEvents(context, Incidents(context)), 0
        for name in ("n1", "n2"):
            context.nodes = [NodeAddress(name, "")]
            frames = live.frames(last)
            while name.encode() not in (frame := await anext(frames)).data:
                assert frame.number > last
            last = frame.number
            collecting = live._task
            await frames.aclose()
            await collecting
        await live.close()
        assert [frame async for frame in live.frames()] == []

    asyncio.run(asyncio.wait_for(follow(), BOUND_S))


def test_a_slow_frame_does_not_shift_the_time_of_day(monkeypatch):
    clock = SimpleNamespace(time=lambda: 9_000.0, monotonic=lambda: 50.0, process_time=float)
    monkeypatch.setattr(events, "time", clock)
    settings = Settings(format=1, cluster="c", host="", port=0, nodes=[])
    context = SimpleNamespace(settings=settings, nodes=[])

    members = events._Collector(context, Incidents(context))._members(49_700, 49_700)

    assert members["wall_ms"] == 8_999_700


@pytest.mark.parametrize("is_remote", [False, True])
def test_each_command_takes_its_number_of_nodes(tmp_path, monkeypatch, is_remote):
    commands = []

    async def run(_, arguments):
        commands.append(arguments)

    monkeypatch.setattr("raftcache.gateway.api.cluster_command.ClusterCommand.run", run)
    with FakeNode(Store()) as node:
        settings = {"node_routes": routes(tmp_path), "seeds": [node.endpoint] if is_remote else []}
        with Running([node.endpoint], **settings) as running:
            running.use_nodes([node.endpoint] * 3)

            def is_run(verb, count):
                body = json.dumps({"nodes": ["n3", "n1"][:count]}).encode()
                return running.ask("POST", f"/api/v1/command/{verb}", body, **BEARER).status == 200

            listed = json.loads(running.ask("GET", "/api/v1/command", **BEARER).body)["commands"]
            counts = {verb: tuple(n for n in range(3) if is_run(verb, n)) for verb in NODE_COUNTS}

    allowed = {"transfer", "remove"} if is_remote else NODE_COUNTS.keys()
    assert set(listed) == allowed
    assert counts == {verb: one if verb in allowed else () for verb, one in NODE_COUNTS.items()}
    assert ["remove", "--by-name", "n3,n1"] in commands
    assert ["transfer"] in commands


@pytest.mark.parametrize("address", ["n4.example:7400", "[::1]", "", "--key=x", "a,b", "a b"])
def test_a_node_on_another_host_is_added_only_with_one_address(tmp_path, address):
    body = json.dumps({"node_id": "n4", "addr": address}).encode()
    with (
        FakeNode(Store()) as node,
        Running([node.endpoint], node_routes=routes(tmp_path), seeds=[node.endpoint]) as running,
    ):
        status = running.ask("POST", "/api/v1/node", body, **BEARER).status

    command = ["--json", "add", "--name", "n4", "--address", address]
    is_valid = address in {"n4.example:7400", "[::1]"}
    assert (status, command_calls(tmp_path)) == ((200, [command]) if is_valid else (400, []))
