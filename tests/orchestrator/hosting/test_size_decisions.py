"""Decisions about sizes, with each durability, a learner and faults of the user."""

import re

import msgspec
import pytest
from msgspec.structs import replace

from orchestrator.hosting.config.cluster_file import parse_spec
from orchestrator.hosting.config.memory_fit import cluster_need, node_need, warn_of_memory
from orchestrator.hosting.render import sizes
from orchestrator.testing.pool import DURABILITIES
from raftcache.settings import MIB
from raftcache.sizing import Sizing
from tests.support.host_memory import imitate_container

pytestmark = pytest.mark.feature("sizes")


@pytest.fixture
def warnings_at(monkeypatch, tmp_path):
    """Return the warnings about settings in a container with this much memory."""

    def check(spec, limit_bytes):
        imitate_container(monkeypatch, tmp_path / "proc", -(-limit_bytes // MIB))
        warnings = []
        warn_of_memory(spec, warnings.append)
        return warnings

    return check


def spec_with(durability, **cache):
    lines = [f"storage: {{durability: {durability}}}", f"cache: {cache}"]
    return parse_spec("\n".join(lines).encode()).spec


@pytest.mark.parametrize("durability", DURABILITIES)
@pytest.mark.parametrize("cache", ["64MiB", "1GiB"])
def test_only_a_node_without_a_disk_needs_memory_for_its_files(durability, cache):
    spec, on_disk = spec_with(durability, max_bytes=cache), spec_with("fsync", max_bytes=cache)
    disk_bytes = msgspec.convert(spec, Sizing, from_attributes=True).disk_bytes
    is_in_memory = durability == "memory"

    assert node_need(spec) - node_need(on_disk) == is_in_memory * disk_bytes
    assert cluster_need(spec) - cluster_need(on_disk) == is_in_memory * 3 * disk_bytes
    extra_bytes = sizes.memory_bytes(spec) - sizes.memory_bytes(on_disk)
    assert extra_bytes == is_in_memory * (disk_bytes - 2 * spec.segment_bytes)
    assert sizes.memory_bytes(spec) > node_need(spec)


@pytest.mark.parametrize("durability", DURABILITIES)
@pytest.mark.parametrize("mib", [700, 2048])
def test_the_advised_sizes_fit_with_the_same_durability(warnings_at, durability, mib):
    (warning,) = warnings_at(spec_with(durability, max_bytes="1GiB"), mib * MIB)

    advised = {"storage": {"durability": durability}}
    for section, name, size in re.findall(r"(\w+)\.(\w+): (\w+)", warning):
        advised.setdefault(section, {})[name] = size
    assert mib / 2 < cluster_need(parse_spec(str(advised).encode()).spec) / MIB < mib


@pytest.mark.parametrize("added", [0, 2])
def test_up_counts_the_memory_of_every_node_that_it_starts_or_adds(described, warnings_at, added):
    """A learner needs as much as a voter, and so does a node that is down now."""
    count = len(described.names) + added
    in_file = replace(described.spec, nodes=count if added else 3)
    plan = described.plan(nodes=in_file.nodes)
    needed = cluster_need(replace(in_file, nodes=0)) + count * node_need(in_file)

    assert plan.missing_nodes == added
    assert not warnings_at(plan.actual_spec, needed)
    assert warnings_at(plan.actual_spec, needed - MIB)


def test_the_size_of_a_cluster_includes_learners_and_nodes_that_are_down(described):
    size = len(described.names)

    assert not described.plan(nodes=size).warnings
    assert f"has {size};" in described.plan(nodes=size - 1).warnings[0]


def test_a_new_cluster_gets_as_many_nodes_as_there_are_voters(described):
    state = described.state

    plan = described.plan(durability="os" if described.is_in_memory else "memory")
    assert "--wipe --nodes 3 " in plan.refusals[0].remedies[0].command_line
    state.renew()
    assert [node.name for node in state.nodes] == ["n1", "n2", "n3"]
