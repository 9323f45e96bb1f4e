"""The released names of profiles, faults, crash points and kinds of requests keep working."""

import json

import pytest

from orchestrator.cli import main
from orchestrator.verification.simulation.aliases import ALIASES
from orchestrator.verification.simulation.nemesis.all_faults import KINDS
from orchestrator.verification.simulation.nemesis.crash_points import POINTS
from orchestrator.verification.simulation.profiles import PROFILES
from orchestrator.verification.simulation.run import RunOptions
from orchestrator.verification.simulation.workload.requests import PLAIN_KEYS, SESSION_KEYS

NAMES = {
    "profile": PROFILES,
    "faults": KINDS,
    "points": POINTS,
    "mix": PLAIN_KEYS,
    "deeds": SESSION_KEYS,
}


@pytest.mark.parametrize("field", ALIASES)
def test_each_alias_stands_for_one_existing_name(field):
    aliases = set(ALIASES[field].values())

    assert set(ALIASES[field]) <= set(NAMES[field])
    assert len(aliases) == len(ALIASES[field])
    assert not aliases & set(NAMES[field])


@pytest.mark.parametrize(("name", "alias"), ALIASES["profile"].items())
def test_the_alias_of_a_profile_draws_the_same_settings(name, alias):
    assert RunOptions(profile=alias).world(3) == RunOptions(profile=name).world(3)


@pytest.mark.parametrize("field", ["faults", "points", "mix", "deeds"])
def test_aliases_in_a_field_are_replaced_by_names(field):
    profile = RunOptions(changes={field: list(ALIASES[field].values())}).world(1)

    assert getattr(profile, field) == tuple(ALIASES[field])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("profile", "fault", "point"),
    [("calm", "mute", "between two replies"), ("no_faults", "drop_outgoing", "reply.after_send")],
)
def test_json_has_the_released_names(profile, fault, point, capsys, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    changes = json.dumps({"events": 1_000, "faults": [fault], "points": [point]})

    assert main(["--json", "simulate", "--seed", "1", "--profile", profile, "--with", changes]) == 0

    document = json.loads(capsys.readouterr().out)
    assert document["profile"]["faults"] == ["mute"]
    assert document["profile"]["points"] == list(document["points"]) == ["between two replies"]
    assert document["faults"]["mute"] == len(document["strikes"]) > 0
    assert {kind for _, kind in document["strikes"]} == {"mute"}
