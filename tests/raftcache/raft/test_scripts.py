"""The interaction scripts still tell the truth; ``REWRITE=1`` writes what happens now."""

import os
from pathlib import Path

import pytest

from .script_runner import Script, scripts


@pytest.mark.parametrize("path", scripts(), ids=lambda path: path.stem)
def test_trace_matches_the_script(path: Path) -> None:
    """Each script shows one exchange of the paper, every transition of it."""
    text = path.read_text()

    happened = Script().render(text)

    if os.environ.get("REWRITE") == "1":
        path.write_text(happened)
    else:
        assert happened == text, f"{path.name}; if this is right, run the test with REWRITE=1"


def test_script_directory_is_not_empty() -> None:
    """An empty directory would pass too."""
    assert len(scripts()) >= 31
