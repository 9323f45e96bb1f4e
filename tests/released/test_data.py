"""Data that a release has stored opens completely. ``stored_data`` tells what it is."""

import lzma
import re

import pytest

from orchestrator.hosting.processes.ports import reserve_ports
from raftcache.client import Client
from tests.test_tidy import MACHINE_TRACES

from .moved import move_cluster
from .releases import HERE, RELEASES, recorded, unpack
from .situations import ask, succeed
from .stored_data import BOUND, ITEMS, SETTINGS, describe_items

pytestmark = pytest.mark.parametrize("release", RELEASES)

OFFSETS = [80, *(band * 100 + k for band in range(3) for k in range(1, 5))]


@pytest.fixture
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    yield tmp_path
    ask("down")


def expected_items(release, name):
    found = recorded(release, ITEMS[name])
    return {"items": found["items"], "expiring": found.get("expiring", [])}


def stored_items():
    """Start the cluster here, and describe its data."""
    succeed("up")
    with Client.local(".") as cache:
        return describe_items(cache)


@pytest.mark.processes
@pytest.mark.parametrize("name", SETTINGS)
def test_a_stopped_cluster_opens(release, name, folder):
    unpack(release, name, folder).rename(folder / ".cluster")
    text = (HERE / release / SETTINGS[name]).read_text()
    old_base = int(re.search(r"base_port: (\d+)", text)[1])
    claim = reserve_ports("127.0.0.1", OFFSETS, start=id(folder))
    try:
        move_cluster(folder / ".cluster", old_base, claim.base)
        for offset in (0, 80):
            text = text.replace(str(old_base + offset), str(claim.base + offset))
        (folder / "cluster.yaml").write_text(text)

        assert stored_items() == expected_items(release, name)
    finally:
        claim.close()


@pytest.mark.processes
def test_a_saved_snapshot_opens_with_all_keys_that_belong_to_no_session(release, folder):
    (folder / "cluster.yaml").write_text("base_port: auto\n")
    packed = (HERE / release / "kept.snapshot.xz").read_bytes()
    (folder / "kept").write_bytes(lzma.decompress(packed))

    succeed("snapshot restore kept")

    found, expected = stored_items(), expected_items(release, "state")
    for data in (found, expected):
        data["items"].pop(BOUND.hex(), None)
    assert found == expected


def test_recorded_files_have_no_paths_of_the_recording_host(release):
    traces = re.compile(f"{MACHINE_TRACES.pattern}|/tmp/".encode())
    for path in (HERE / release).iterdir():
        content = path.read_bytes()
        assert not traces.search(lzma.decompress(content) if path.suffix == ".xz" else content), (
            path
        )
