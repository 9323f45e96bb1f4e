"""The report of a simulated run."""

from pathlib import Path

from orchestrator.verification.simulation.run import Options, run_seed

CALM = Options(profile="no_faults", changes={"events": 1_500, "faults": ["kill"]})


def test_a_report_has_the_run_and_does_not_change_it(tmp_path: Path) -> None:
    path = tmp_path / "report.html"

    outcome = run_seed(3, CALM, path)

    assert outcome == run_seed(3, CALM)
    page = path.read_text(encoding="utf-8")
    assert "All guarantees were kept." in page
    assert " is down" in page
    assert "leads in term 1" in page
