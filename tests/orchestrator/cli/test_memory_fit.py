"""The first cluster.yaml fits the memory, and commands warn of settings that do not."""

import json
import re
from functools import partial
from pathlib import Path

import pytest

from orchestrator.cli.commands import node
from orchestrator.hosting.config.cluster_file import parse_spec, read_spec
from orchestrator.hosting.config.example import example
from orchestrator.hosting.config.memory_fit import cluster_need, first_file
from orchestrator.hosting.config.spec import Spec
from raftcache.settings import MIB
from tests.support.host_memory import imitate_container, imitate_host
from tests.support.shell import run_here

FILE = Path("cluster.yaml")


@pytest.fixture
def limit_to(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    return partial(imitate_container, monkeypatch, tmp_path / "proc")


def sizes_in(line):
    return dict(re.findall(r"(\w+\.\w+): (\w+)", line))


@pytest.mark.parametrize("mib", [512, 700, 1024, 2048, 4096])
def test_init_lowers_the_sizes_and_names_them(limit_to, mib):
    limit_to(mib)

    code, _, note = run_here("init")

    assert code == 0
    assert f"allows {mib}MiB of memory, so the sizes were lowered" in note
    assert read_spec(FILE) == parse_spec(example(sizes=sizes_in(note)).encode())
    assert 0.8 * mib < cluster_need(read_spec(FILE).spec) / MIB < mib
    assert read_spec(FILE).spec.value_bytes >= MIB
    assert run_here("check")[::2] == (0, "")


def test_a_large_host_gets_the_shipped_file():
    assert first_file(plaintext=True) == (example(plaintext=True), "")


def test_a_host_keeps_memory_for_other_programs(monkeypatch, tmp_path):
    imitate_host(monkeypatch, tmp_path, {"meminfo": f"MemTotal: {4000 << 10} kB"})

    text, note = first_file()

    assert note.startswith("this host has 4000MiB")
    assert 3000 < cluster_need(parse_spec(text.encode()).spec) / MIB <= 3200


def test_too_little_memory_for_any_size(limit_to):
    limit_to(256)

    code, _, notes = run_here("init")

    assert code == 0
    limit_to(int(re.search(r"even small sizes need (\d+)MiB", notes)[1]))
    assert run_here("check")[::2] == (0, "")


@pytest.mark.parametrize("mib", [512, 1024, 4096])
def test_check_only_warns_and_names_sizes_that_fit(limit_to, mib):
    FILE.write_text(example())
    unlimited = run_here("check", "--json")
    limit_to(mib)

    code, out, warning = run_here("check", "--json")

    assert (code, out, "") == unlimited
    assert warning.count("\n") == 1
    assert FILE.read_text() == example()
    FILE.write_text(example(sizes=sizes_in(warning)))
    assert run_here("check")[::2] == (0, "")


@pytest.mark.parametrize(
    ("text", "warns"),
    [
        ("nodes: 3", False),
        ("nodes: 5", True),
        ("cache: {max_bytes: 513MiB}", True),
        ("cache: {max_bytes: 64TiB}", True),
        ("cache: {eviction: allkeys-lfu}", True),
        ("storage: {durability: memory}", True),
        ("gateway: {redis: auto}", True),
        ("hosts: [a, b, c]\ncache: {max_bytes: 1TiB}", False),
    ],
)
def test_check_warns_only_if_local_processes_exceed_the_memory_limit(limit_to, text, warns):
    limit_to(-(-cluster_need(Spec()) // MIB))
    FILE.write_text(text)

    code, _, warning = run_here("check")

    assert (code, "it would fit with" in warning) == (0, warns)


def test_up_counts_the_nodes_that_it_starts(limit_to):
    limit_to(2048)
    FILE.write_text("base_port: auto")

    code, out, warning = run_here("up", "--dry-run", "--json")

    assert (code, json.loads(out)["warnings"]) == (0, [])
    assert list(sizes_in(warning)) == ["cache.max_bytes"]
    assert run_here("up", "--dry-run", "--nodes", "1")[::2] == (0, "")


@pytest.mark.parametrize(("mib", "warns"), [(512, True), (2048, False)])
def test_a_standalone_node_counts_only_itself(limit_to, monkeypatch, mib, warns):
    limit_to(mib)
    monkeypatch.setattr(node, "become_node", lambda _options, note: note("started"))

    _, _, notes = run_here("node", "--data", "n1")

    assert ("it would fit with cache.max_bytes" in notes) == warns
    assert notes.endswith("started\n")
