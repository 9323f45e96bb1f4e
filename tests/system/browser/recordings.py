"""Recordings of clusters of any size, judged by the code that judges real ones."""

import json
from collections.abc import Iterator
from pathlib import Path

from raftcache.monitoring.health.tracker import HealthTracker

SCENES = ("healthy", "partitioned", "leaderless", "scattered", "lossy")
SCENE_MS = 4_000
PLAY = {"name": "tour", "phase": "playing", "number": 1, "steps": 2, "caption": "Watch the logs."}


def names_of(size: int, pattern: str = "n{}") -> list[str]:
    """Return the names of the nodes of a cluster."""
    return [pattern.format(number) for number in range(1, size + 1)]


def _faults(scene: str, name: str, names: list[str]) -> list[dict]:
    minority = names[: (len(names) - 1) // 2]
    cut = {
        "partitioned": [peer for peer in names if (peer in minority) != (name in minority)],
        "scattered": names,
    }.get(scene, [])
    rules = [{"peer": peer, "direction": way, "drop": 1.0} for peer in cut for way in ("in", "out")]
    if scene == "lossy":
        rules = [{"peer": peer, "direction": "out", "drop": 0.2} for peer in names]
    return [rule for rule in rules if rule["peer"] != name]


def _state(scene: str, name: str, names: list[str]) -> dict:
    faults = _faults(scene, name, names)
    is_cut = any(rule["peer"] == names[-1] and rule["drop"] == 1 for rule in faults)
    leader = None if is_cut or scene in {"leaderless", "scattered"} else names[-1]
    role = "leader" if name == leader else "follower" if leader else "pre_candidate"
    positions = dict.fromkeys(("commit", "applied", "last_index"), 12_345)
    log = [[index, 7, "command"] for index in range(12_334, 12_346)]
    fields = {"term": 7, "role": role, "leader": leader, "voters": names, "faults": faults}
    return {**fields, **positions, "log": log, "match": {}, "caught_up": True}


def _events(
    scene: str, t_ms: int, cluster: str, names: list[str], play: dict | None
) -> Iterator[dict]:
    running = names[:-1] if scene == "leaderless" else names
    members = [{"id": name, "process": "running" if name in running else "ended"} for name in names]
    yield {"t_ms": t_ms, "kind": "members", "cluster": cluster, "nodes": members, "play": play}
    for name in running:
        state = _state(scene, name, names)
        yield {"t_ms": t_ms, "kind": "state", "node": name, "pid": 1, **state}
        if state["role"] == "pre_candidate":
            sent = [[1_000 * t_ms, peer, "PreVote", 8, 12_345, 7] for peer in names if peer != name]
            yield {"t_ms": t_ms, "kind": "messages", "node": name, "sent": sent[:4], "received": []}


def write_recording(path: Path, names: list[str], play: dict | None = None) -> Path:
    """Write a recording in which each of the scenes lasts equally long. It names the cluster."""
    tracker = HealthTracker()
    events = [
        told
        for t_ms in range(0, len(SCENES) * SCENE_MS + 1, 1_000)
        for event in _events(
            SCENES[min(t_ms // SCENE_MS, len(SCENES) - 1)], t_ms, path.stem, names, play
        )
        for told in (event, *tracker.add(event))
    ]
    path.write_text("".join(f"{json.dumps(event)}\n" for event in events))
    return path
