"""Reads the programs of docs/examples."""

import importlib.util
from typing import Any

from tests.support.paths import ROOT


def example(name: str) -> Any:
    """Import a program, to use its parts."""
    specification = importlib.util.spec_from_file_location(name, ROOT / f"docs/examples/{name}.py")
    module = importlib.util.module_from_spec(specification)
    specification.loader.exec_module(module)
    return module


def commands(name: str) -> list[str]:
    """Return the commands with which a program begins, without `bin/cluster up`."""
    page = (ROOT / "docs/examples" / name).read_text(encoding="utf-8").split('"""')[1]
    lines = [line.strip() for line in page.splitlines() if line.startswith("    ")]
    if name != "failover.py":  # It starts a cluster of its own.
        assert lines.pop(0) == "bin/cluster up"
    return lines
