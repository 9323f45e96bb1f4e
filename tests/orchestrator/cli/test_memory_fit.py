"""The first cluster.yaml fits the memory, and commands warn of settings that do not."""

import json
import re
from functools import partial
from pathlib import Path

import pytest

from orchestrator.cli.commands import node, status
from orchestrator.hosting.config.cluster_file import parse_spec, read_spec
from orchestrator.hosting.config.example import example
from orchestrator.hosting.config.memory_fit import cluster_need, first_file
from orchestrator.hosting.config.spec import Spec
from raftcache.common.formats.incidents import OUT_OF_MEMORY, Incident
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


@pytest.mark.parametrize("mib", [512, 4096])
def test_each_lowered_size_is_marked_in_the_file(limit_to, mib):
    limit_to(mib)

    note = run_here("init")[2]

    marked = re.findall(r"(\w+): \w+ +# lowered to save memory", FILE.read_text())
    assert sorted(marked) == sorted(name.partition(".")[2] for name in sizes_in(note))


@pytest.mark.parametrize("command", [("check",), ("up", "--dry-run")], ids=" ".join)
@pytest.mark.parametrize(("before", "after"), [(256, 4096), (1024, 2048), (4096, 6000)])
def test_more_memory_gets_the_sizes_that_init_would_write(limit_to, command, before, after):
    limit_to(before)
    lowered = sizes_in(run_here("init")[2])
    FILE.write_text(FILE.read_text().replace("7400", "auto"))
    limit_to(after)

    code, _, note = run_here(*command)

    assert (code, note.count("\n")) == (0, 1)
    FILE.write_text(example(sizes=lowered | sizes_in(note)))
    assert read_spec(FILE) == parse_spec(first_file()[0].encode())
    assert run_here("check")[::2] == (0, "")


def test_suggestions_end_at_the_shipped_sizes(limit_to):
    FILE.write_text(example(sizes={"cache.max_bytes": "8MiB"}))
    limit_to(60_000)

    assert sizes_in(run_here("check")[2]) == {"cache.max_bytes": "1536MiB"}


@pytest.mark.parametrize(
    ("old", "new", "kept"),
    [
        (r"max_bytes: \w+", "max_bytes: 512MiB", "cache.max_bytes"),
        (r"(history: \w+).*", r"\1", "limits.history"),
        (r"request: \w+", "request: 2MiB", "limits.request"),
    ],
)
def test_sizes_that_the_user_has_chosen_get_no_suggestion(limit_to, old, new, kept):
    limit_to(256)
    lowered = sizes_in(run_here("init")[2])
    FILE.write_text(re.sub(old, new, FILE.read_text()))
    limit_to(8192)

    suggested = sizes_in(run_here("check")[2])

    assert suggested.keys() == lowered.keys() - {kept}
    assert suggested["limits.value"] == ("2MiB" if kept == "limits.request" else "8MiB")


def test_a_file_that_marks_only_the_sizes_of_the_log_gets_all_suggestions(limit_to):
    limit_to(256)
    lowered = sizes_in(run_here("init")[2])
    text = re.sub(r"(?m)^(  (value|request|history|max_bytes): \w+).*", r"\1", FILE.read_text())
    FILE.write_text(re.sub(r" \(\w+\)", "", text))
    limit_to(4096)

    assert sizes_in(run_here("check")[2]).keys() == lowered.keys()


@pytest.mark.parametrize(("mib", "warns"), [(1023, True), (1024, False)])
def test_up_warns_of_bulk_writes_below_one_gib(limit_to, mib, warns):
    limit_to(mib)
    FILE.write_text(first_file()[0].replace("7400", "auto"))

    code, _, warning = run_here("up", "--dry-run")

    assert (code, "bulk writes can exhaust" in warning) == (0, warns)


@pytest.mark.parametrize("victims", [["n1"], ["gateway"], ["gateway", "n2"]], ids=" ".join)
def test_status_advises_a_smaller_cache_only_if_a_node_was_killed(victims):
    kills = [Incident("2027-01-01 10:00:00,000", name, "down", OUT_OF_MEMORY) for name in victims]

    advice = "\n".join(status._advice_on_memory(kills))

    assert ("lower cache.max_bytes" in advice) == (victims != ["gateway"])
    assert ("smaller pipelines" in advice) == ("gateway" in victims)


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
    assert ("bulk writes can exhaust" in notes) == warns
    assert notes.endswith("started\n")
