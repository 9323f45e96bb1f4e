"""How much space, and how many folders, `up` needs. No process is started."""

import shutil

import pytest

from orchestrator.errors import BadConfiguration
from orchestrator.hosting import access
from orchestrator.hosting.config.spec import Spec
from orchestrator.hosting.folder.state import moved_state, new_state, save
from orchestrator.hosting.lifecycle import move
from orchestrator.hosting.lifecycle.new_cluster import bootstrap_nodes
from orchestrator.hosting.lifecycle.planning import observation, processes
from orchestrator.hosting.lifecycle.planning.inputs import Observed, Request
from orchestrator.verification.simulation.world.host import CLUSTER_ID
from raftcache.storage.files import OsFiles
from tests.support.damaged_folders import files_of
from tests.support.views import answering, view_of

SPEC = Spec(nodes=3, base_port=7400, segment_bytes=256 * 1024)


@pytest.mark.parametrize("missing", [0, 1])
def test_new_nodes_share_the_free_space_of_their_disk(paths, monkeypatch, missing):
    for module in (access, observation):
        monkeypatch.setattr(module, "is_free", lambda *_: True)
    monkeypatch.setattr(OsFiles, "free_bytes", lambda *_: 3 * SPEC.segment_bytes - missing)

    assert observation.observe_cluster(paths, Request(spec=SPEC)).missing_bytes == missing


def test_a_move_needs_two_segments_and_a_snapshot_for_every_node(paths, monkeypatch):
    old = new_state(SPEC, 3, 7400)
    old.cluster_id, old.bootstrapped = CLUSTER_ID, True
    save(paths, old)
    for name in old.voters():
        paths.data(name).mkdir()
        for file, data in files_of(name).items():
            (paths.data(name) / file).write_bytes(data)
    monkeypatch.setattr(OsFiles, "free_bytes", lambda *_: 3 * 2 * SPEC.segment_bytes)

    with pytest.raises(BadConfiguration, match="more free space"):
        move.move_cluster(paths, old, moved_state(old, old.host, 7600), SPEC, print)


@pytest.mark.parametrize(
    ("snapshot_index", "history_bytes"),
    [(0, 5_000), (7, SPEC.history_bytes)],
    ids=["as long as the log", "up to its limit"],
)
def test_the_space_for_a_move_includes_the_history(snapshot_index, history_bytes):
    sizes = {"bytes": 1_000, "wal_bytes": 5_000}
    nodes = [
        answering(f"n{n}", "n1", sizes=sizes, snapshot_index=snapshot_index) for n in (1, 2, 3)
    ]

    needed = processes._move_bytes(SPEC, Observed(), view_of(*nodes))

    # The move's snapshot; and for each node its own snapshot, a copy and two segments.
    assert needed == 7 * (1_000 + history_bytes) + 6 * SPEC.segment_bytes


def test_a_copy_must_not_lack_half_of_its_folders(paths):
    state = new_state(SPEC, 4, 7400)
    bootstrap_nodes(paths, state, SPEC)

    shutil.rmtree(paths.data("n1"))
    assert move.move_obstacle(paths, state, is_copy=True) == ""
    shutil.rmtree(paths.data("n2"))
    assert "is missing" in move.move_obstacle(paths, state, is_copy=True)
