"""Builds runs for the HTML report, and reads the data in its page."""

import json
import re
from typing import Any

from orchestrator.verification.checker.history import Operation
from orchestrator.verification.report.report import Run


def run(operations: list[Operation], **changes: Any) -> Run:
    fields: dict[str, Any] = {
        "title": "a run",
        "state": "ok",
        "sentence": "Nothing was lost.",
        "nodes": ["n1", "n2", "n3"],
        "began_ms": 1_000.0,
        "ended_ms": 3_000.0,
        "operations": operations,
        "events": [],
    }
    return Run(**{**fields, **changes})


def embedded(page: str) -> dict[str, Any]:
    """Return the data as a browser reads it: up to the first end of a script element."""
    found = re.search(r'<script type="application/json" id="run">(.*?)</script>', page, re.DOTALL)
    assert found is not None
    return dict(json.loads(found[1]))
