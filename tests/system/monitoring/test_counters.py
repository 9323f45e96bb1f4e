"""A declared counter appears in `status`, in `/metrics` and in the documentation."""

import pytest

from raftcache.counters import counter_descriptions
from raftcache.gateway.api.metrics import exposition
from tests.support.paths import ROOT
from tests.support.simulated_nodes import ready

PAGE = ROOT / "docs" / "monitoring.md"


@pytest.mark.parametrize("name", counter_descriptions())
def test_a_counter_is_exported_with_its_value_and_description(name):
    cluster, leader, _ = ready()
    for process in cluster.running:
        setattr(process.server.counters, name, 7)

    text = exposition({"n1": cluster.ask(leader, "status")}).decode()

    assert f'raftcache_{name}_total{{node="n1"}} 7.0\n' in text
    assert f"# HELP raftcache_{name}_total {counter_descriptions()[name]}\n" in text


@pytest.mark.parametrize("name", counter_descriptions())
def test_a_counter_is_documented(name):
    assert f"`raftcache_{name}_total`" in PAGE.read_text()
