"""A declared counter appears in `status`, in `/metrics` and in the documentation."""

import pytest

from raftcache.gateway.api.prometheus import exposition
from raftcache.metrics import counter_descriptions
from raftcache.status import Status
from tests.support.paths import ROOT
from tests.support.simulated_nodes import ready

PAGE = ROOT / "docs" / "reference/metrics.md"


@pytest.mark.completeness
def test_every_counter_is_exported_with_its_own_value_and_description():
    cluster, leader, _ = ready()
    values = {name: value for value, name in enumerate(counter_descriptions(), 100)}
    for process in cluster.running:
        for name, value in values.items():
            setattr(process.server.counters, name, value)

    text = exposition({"n1": Status.of(cluster.ask(leader, "status"))}).decode()

    for name, description in counter_descriptions().items():
        assert f'raftcache_{name}_total{{node="n1"}} {values[name]}.0\n' in text
        assert f"# HELP raftcache_{name}_total {description}\n" in text


@pytest.mark.parametrize("name", counter_descriptions())
@pytest.mark.completeness
def test_a_counter_is_documented(name):
    assert f"`raftcache_{name}_total`" in PAGE.read_text()
