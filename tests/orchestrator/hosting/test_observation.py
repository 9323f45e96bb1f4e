"""What `up` finds out about the host, without processes."""

import pytest

from orchestrator.hosting import access
from orchestrator.hosting.config.spec import Spec
from orchestrator.hosting.folder.state import new_state, save
from orchestrator.hosting.lifecycle.planning import observation
from orchestrator.hosting.lifecycle.planning.inputs import Request


@pytest.mark.parametrize("is_foreign", [False, True])
def test_a_wipe_frees_the_port_of_a_gateway_for_other_hosts(paths, monkeypatch, is_foreign):
    address = ("192.0.2.1", 7480)
    spec = Spec(gateway_host=address[0], gateway_port=address[1], plaintext=True)
    save(paths, new_state(spec, 3, 7400))
    for module in (access, observation):
        monkeypatch.setattr(module, "is_free", lambda *asked: asked != address)
    monkeypatch.setattr(observation, "is_used_by_others", lambda *_: is_foreign)

    seen = observation.observe_cluster(paths, Request(spec=spec, wipe=True))

    assert list(seen.unusable_addresses) == ["gateway.http"] * is_foreign
