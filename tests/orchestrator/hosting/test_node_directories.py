"""The settings files that `up` writes for the nodes."""

import json

import pytest

from orchestrator.hosting.config.spec import Spec
from orchestrator.hosting.folder.node_settings import extend_settings, write_settings
from orchestrator.hosting.folder.state import new_record, new_state
from raftcache.node.settings_file import CHECK_MS, SettingsError, SettingsFile, read_settings
from raftcache.settings import MIB, to_sections


def test_a_node_reads_what_cluster_yaml_says_of_its_storage(paths) -> None:
    spec = Spec(durability="os", segment_bytes=MIB, snapshot_wal_bytes=3 * MIB, snapshots_kept=5)

    changed = write_settings(paths, new_state(spec, 3, 7400), spec)

    assert changed == ["n1", "n2", "n3"]
    for name in changed:
        read = read_settings(str(paths.settings(name)))
        assert (read.durability, read.segment_bytes) == ("os", MIB)
        assert (read.snapshot_wal_bytes, read.snapshots_kept) == (3 * MIB, 5)


def test_settings_that_did_not_change_are_left_alone(paths) -> None:
    state = new_state(Spec(), 3, 7400)
    write_settings(paths, state, Spec())

    assert write_settings(paths, state, Spec()) == []
    assert write_settings(paths, state, Spec(snapshots_kept=1)) == ["n1", "n2", "n3"]


def test_new_node_gets_the_same_settings_as_the_others(paths) -> None:
    state = new_state(Spec(), 3, 7400)
    spec = Spec(
        heartbeat_ms=70,
        segment_bytes=MIB,
        value_bytes=MIB // 2,
        cache_bytes=5 * MIB,
        chaos_enabled=True,
    )
    write_settings(paths, state, spec)
    state.nodes.append(new_record("n4", "127.0.0.1", 7404))

    extend_settings(paths, state)

    old, new = (read_settings(str(paths.settings(name))) for name in ("n1", "n4"))
    assert to_sections(new) == to_sections(old) == to_sections(spec)
    assert new.chaos_enabled
    assert new.join.peers == [node.peer for node in state.nodes[:3]]


def test_default_settings_have_only_the_fields_that_the_previous_release_reads() -> None:
    """Its nodes refuse other fields, so a new setting is declared with `omit_default`."""
    assert {name: list(fields) for name, fields in to_sections(Spec()).items()} == {
        "raft": [
            "heartbeat_ms",
            "election_timeout_min_ms",
            "election_timeout_max_ms",
            "detect_disconnects",
            "read_lease",
        ],
        "storage": [
            "durability",
            "segment_bytes",
            "snapshot_wal_bytes",
            "snapshots_kept",
            "quick_start",
        ],
        "limits": ["value_bytes", "request_bytes", "clients", "history_bytes"],
        "cache": ["max_bytes", "eviction", "never_evict", "max_job_percent"],
        "chaos": ["enabled"],
    }


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"raft": {"beat": 1}}, "unknown field `raft.beat`"),
        ({"raft": {"clients": 1}}, "unknown field `raft.clients`"),
        ({"raft": 1}, "unknown field `raft`"),
        ({"storage": {"durability": "paper"}}, "durability"),
    ],
)
def test_a_node_refuses_a_wrong_field_in_its_settings(paths, change, message) -> None:
    write_settings(paths, new_state(Spec(), 1, 7400), Spec())
    file = paths.settings("n1")
    file.write_text(json.dumps(json.loads(file.read_text()) | change))

    with pytest.raises(SettingsError, match=message):
        read_settings(str(file))


def test_a_running_node_takes_only_the_cache_settings_from_its_file(paths) -> None:
    state, path = new_state(Spec(), 1, 7400), paths.settings("n1")
    write_settings(paths, state, Spec())
    started, file = read_settings(str(path)), SettingsFile(str(path))
    assert file.renew(started, 0) is started

    write_settings(paths, state, Spec(cache_bytes=MIB, eviction="none", value_bytes=1))

    assert file.renew(started, CHECK_MS - 1) is started
    renewed = file.renew(started, CHECK_MS)
    assert (renewed.cache_bytes, renewed.eviction, renewed.value_bytes) == (MIB, "none", MIB)
    path.write_text("{")
    assert file.renew(renewed, 2 * CHECK_MS) is renewed
    path.unlink()
    assert file.renew(renewed, 3 * CHECK_MS) is renewed
