"""`init`, which writes a first cluster.yaml."""

import hashlib
from pathlib import Path

import pytest

from orchestrator.cli import main
from orchestrator.hosting.config import FILE_NAME
from orchestrator.hosting.config.example import example
from tests.support.paths import ROOT


def test_init_template_equals_the_repository_cluster_yaml() -> None:
    assert example() == (ROOT / FILE_NAME).read_text(), "python -m bin.references.generate"


@pytest.mark.completeness
def test_the_shipped_file_stays_unchanged_so_that_edited_clones_can_pull():
    checksum = hashlib.sha256((ROOT / FILE_NAME).read_bytes()).hexdigest()

    assert checksum.startswith("0b17d2c2434de8ec"), "see docs/CONTRIBUTING.md#recipes"


def test_the_file_fits_on_one_screen():
    lines = example().splitlines()

    assert len(lines) <= 24
    assert max(map(len, lines)) <= 80


def test_init_writes_a_file_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)

    assert main(["init"]) == 0
    assert str(tmp_path / FILE_NAME) in capsys.readouterr().out
    assert main(["check"]) == 0
    (tmp_path / FILE_NAME).write_text("nodes: 5\n")
    assert main(["init"]) == 78
    assert (tmp_path / FILE_NAME).read_text() == "nodes: 5\n"
    assert "--force" in capsys.readouterr().err
    assert main(["init", "--force"]) == 0
