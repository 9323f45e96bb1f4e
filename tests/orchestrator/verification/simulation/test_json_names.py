"""`simulate --json` keeps its keys for faults and crash points."""

import json

import pytest

from orchestrator.cli import main
from orchestrator.verification.simulation.json_names import FAULT_KEYS, POINT_KEYS
from orchestrator.verification.simulation.nemesis.all_faults import KINDS
from orchestrator.verification.simulation.nemesis.crash_points import POINTS


@pytest.mark.parametrize(("keys", "names"), [(FAULT_KEYS, KINDS), (POINT_KEYS, POINTS)])
def test_each_name_has_a_key_of_its_own(keys, names):
    assert set(keys) <= set(names)
    assert len({keys.get(name, name) for name in names}) == len(names)


@pytest.mark.slow
def test_json_has_the_released_keys_and_a_profile_that_can_be_passed_again(
    capsys, tmp_path, monkeypatch
):
    def simulate(changes):
        options = ["--seed", "1", "--profile", "no_faults", "--with", json.dumps(changes)]
        assert main(["--json", "simulate", *options]) == 0
        return json.loads(capsys.readouterr().out)

    monkeypatch.chdir(tmp_path)

    run = simulate({"events": 1_000, "faults": ["drop_outgoing"], "points": ["reply.after_send"]})

    assert list(run["points"]) == ["between two replies"]
    assert run["faults"]["mute"] == len(run["strikes"]) > 0
    assert {kind for _, kind in run["strikes"]} == {"mute"}
    assert simulate(run["profile"])["trace_hash"] == run["trace_hash"]
