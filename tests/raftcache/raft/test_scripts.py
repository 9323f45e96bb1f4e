"""The traces in the interaction scripts are current. ``REWRITE=1`` updates them."""

import os
from pathlib import Path

import pytest

from .script_runner import Script, scripts


@pytest.mark.parametrize("path", scripts(), ids=lambda path: path.stem)
def test_trace_matches_the_script(path: Path) -> None:
    text = path.read_text()

    happened = Script().render(text)

    if os.environ.get("REWRITE") == "1":
        path.write_text(happened)
    else:
        assert happened == text, f"{path.name}; if this is right, run the test with REWRITE=1"


def test_script_directory_is_not_empty() -> None:
    assert len(scripts()) >= 31
