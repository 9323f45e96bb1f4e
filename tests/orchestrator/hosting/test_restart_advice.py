"""The advised restarts keep the data, and disturb the cluster as little as possible."""

import pytest

from orchestrator.hosting.config.spec import Spec
from orchestrator.hosting.folder.restart_advice import (
    full_restart,
    rebuild_from_snapshot,
    restart_of_nodes,
    restore_command,
)
from orchestrator.hosting.folder.state import new_state

WITH_EXPORT = "export data.jsonl && down && up && import data.jsonl"


@pytest.fixture(autouse=True)
def _empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def commands(advice):
    return advice.command_line.replace("bin/cluster ", "")


@pytest.mark.parametrize(
    ("durability", "size", "of_nodes", "full"),
    [
        ("fsync", 1, "restart --rolling", "down && up"),
        ("memory", 2, WITH_EXPORT, WITH_EXPORT),
        ("memory", 3, "restart --rolling", WITH_EXPORT),
    ],
)
def test_data_in_memory_is_exported_unless_a_majority_keeps_it(durability, size, of_nodes, full):
    state = new_state(Spec(durability=durability), size, 7400)

    assert (commands(restart_of_nodes(state)), commands(full_restart(state))) == (of_nodes, full)


def test_data_in_memory_is_saved_before_the_stop_and_data_on_disk_after_it():
    save, restore = "snapshot save data.snapshot", "snapshot restore data.snapshot"

    in_memory = rebuild_from_snapshot(5, is_in_memory=True)
    on_disk = rebuild_from_snapshot(5, is_in_memory=False, needs_wipe=False)

    assert commands(in_memory) == f"{save} && down && {restore} --wipe --nodes 5 && up"
    assert commands(on_disk) == f"down && {save} --offline && {restore} --nodes 5 && up"


@pytest.mark.parametrize(
    ("nodes", "keep_ttl", "options"), [(5, False, "--nodes 5"), (None, True, "--keep-ttl")]
)
def test_a_repeated_restore_has_the_same_options(nodes, keep_ttl, options):
    advice = restore_command("file", nodes, keep_ttl=keep_ttl)

    assert commands(advice) == f"snapshot restore file {options}"
