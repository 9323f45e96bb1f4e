"""Where the project is."""

import re
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
# A path of the machine that something was written on, or an address of a package registry: each
# spelled in two parts, so that this file passes.
MACHINE_TRACES = re.compile(
    "|".join(["/wor" + "k/", "/ro" + "ot/", "/home/" + r"\w", "/Use" + r"rs/\w", "pypi" + r"\.org"])
)
