"""A folder for a cluster whose commands run in this process."""

import pytest

from .situations import ask


@pytest.fixture
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    yield tmp_path
    ask("down")
