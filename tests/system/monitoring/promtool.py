"""Runs tests of the shipped alert rules with Prometheus' own tool."""

import json
import subprocess

from tests.support.paths import ROOT
from tests.support.programs import program

RULES = ROOT / "docs" / "monitoring" / "alerts.yml"


def run_promtool(tests, tmp_path, **settings):
    path = tmp_path / "tests.yml"
    path.write_text(json.dumps({"rule_files": [str(RULES)], "tests": tests, **settings}))

    subprocess.run([program("promtool", "system"), "test", "rules", path], check=True)
