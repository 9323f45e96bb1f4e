"""`check` tells a scenario from a cluster.yaml."""

import pytest

from orchestrator.cli import main
from orchestrator.verification.chaos.scenario import find, shipped


def test_the_shipped_scenarios_are_valid_by_name_and_by_path(capsys):
    for name in shipped():
        assert main(["check", name]) == main(["check", str(find(name))]) == 0
        assert capsys.readouterr().out.count(f"is valid: scenario {name}, ") == 2


@pytest.mark.parametrize(
    ("name", "text", "problem"),
    [
        ("mine.yaml", "steps: [{at: 1s, kil: leader}]", "did you mean `kill`"),
        ("mine.yaml", "duration: 5s", "`steps:` is missing"),
        ("other.yaml", "nodez: 3", "did you mean `nodes`"),
        ("cluster.yaml", "steps: []", "unknown setting `steps`"),
    ],
)
def test_problems_are_named_for_the_kind_of_file(tmp_path, capsys, name, text, problem):
    (tmp_path / name).write_text(text)

    assert main(["check", str(tmp_path / name)]) == 78
    assert problem in capsys.readouterr().err
