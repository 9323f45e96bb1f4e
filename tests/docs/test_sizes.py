"""The sizes in the manual match the shipped cluster.yaml and the output of `render`."""

import re

import pytest
import yaml

from orchestrator.hosting.config.cluster_file import parse_spec
from orchestrator.hosting.config.example import example
from orchestrator.hosting.config.memory_fit import cluster_need, first_file, node_need
from orchestrator.hosting.config.spec import Spec
from orchestrator.hosting.config.table import SETTINGS
from orchestrator.hosting.render.sizes import disk_bytes, gateway_memory_mib, memory_bytes
from raftcache.settings import GIB, KIB, MIB
from raftcache.sizing import GATEWAY_CLIENT_BYTES, gateway_memory_bytes
from tests.support.host_memory import imitate_container
from tests.support.pages import files
from tests.support.paths import ROOT

SHIPPED = parse_spec(example().encode()).spec
README = (ROOT / "README.md").read_text()


def test_sizes_of_the_shipped_file() -> None:
    page = (ROOT / "docs/reference/configuration.md").read_text()
    section = page.partition("## The shipped file")[2].partition("## ")[0]
    sizes = dict(re.findall(r"\| `(\S+)` \| `(\S+)` \|", section))

    assert sizes
    assert sizes == {name: SETTINGS[name].text(SHIPPED) for name in sizes}


def test_memory_and_disk_space_of_a_node() -> None:
    page = (ROOT / "docs/operate/memory.md").read_text()

    for spec in (Spec(), SHIPPED):
        assert f"{disk_bytes(spec) // MIB:,} MiB" in page
        assert f"{memory_bytes(spec, clients=0) // MIB:,} MiB" in page
        assert f"{node_need(spec) // MIB:,} MiB" in page
    assert f"plus {(cluster_need(SHIPPED) - 3 * node_need(SHIPPED)) // MIB} MiB" in page


@pytest.mark.parametrize("gib", [1, 2, 4])
def test_sizes_in_a_container(monkeypatch, tmp_path, gib) -> None:
    page = (ROOT / "docs/operate/containers.md").read_text()
    imitate_container(monkeypatch, tmp_path, gib * 1024)

    spec = parse_spec(first_file(plaintext=True)[0].encode()).spec

    assert (
        f"| {gib} GiB | {spec.cache_bytes // MIB:,} MiB | {spec.value_bytes // MIB} MiB |" in page
    )


def test_memory_of_a_full_cluster_in_the_readme() -> None:
    assert f"shipped {SHIPPED.cache_bytes / GIB:g} GiB cache" in README
    assert f"about {cluster_need(SHIPPED) / GIB:.1f} GiB" in README


def test_settings_in_the_readme_are_those_of_the_shipped_file() -> None:
    shown = yaml.safe_load(dict(files(ROOT / "README.md"))["cluster.yaml"])
    shipped = yaml.safe_load(example())

    for name, value in shown.items():
        if isinstance(value, dict):
            assert value.items() <= shipped[name].items()
        else:
            assert value == shipped[name]


def test_memory_of_a_gateway() -> None:
    page = (ROOT / "docs/reference/limits.md").read_text()

    assert f"{gateway_memory_bytes(0) // MIB:,} MiB" in page
    assert f"{GATEWAY_CLIENT_BYTES // KIB} KiB" in page
    assert f"{gateway_memory_mib(Spec()):,} MiB" in page
