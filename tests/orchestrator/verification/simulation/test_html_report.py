"""The report of a simulated run."""

from pathlib import Path

import pytest

from orchestrator.verification.simulation.nemesis.all_faults import KINDS, label_of
from orchestrator.verification.simulation.profile import CALM
from orchestrator.verification.simulation.run import RunOptions, run_seed
from tests.support.reports import embedded


@pytest.mark.slow
@pytest.mark.parametrize(
    ("fault", "condition"), [("kill", "down"), ("pause", "paused"), ("isolate", "cut off")]
)
def test_a_report_has_the_run_and_does_not_change_it(
    tmp_path: Path, fault: str, condition: str
) -> None:
    path = tmp_path / "report.html"
    options = RunOptions(
        profile="no_faults", changes={"events": 1_500, "faults": [fault], "nodes": 3}
    )

    outcome = run_seed(3, options, path)

    assert outcome == run_seed(3, options)
    data = embedded(path.read_text(encoding="utf-8"))
    assert data["verdict"]["sentence"] == "All guarantees were kept."
    assert len(data["faults"]) == len(outcome.strikes)
    assert all(one["text"].startswith(f"{fault} ") for one in data["faults"])
    assert condition in {one["condition"] for one in data["roles"]}
    assert {one["condition"] for one in data["roles"] if one["to"] == data["end_ms"]} == {"ready"}
    assert data["elections"]
    assert data["clients"][-1] == "final"


def test_every_kind_of_fault_has_a_label() -> None:
    labels = {action: label_of(action) for action in (*KINDS, *CALM.point_effects)}

    assert len(set(labels.values())) == len(labels)
