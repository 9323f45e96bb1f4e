"""Reads environment variables, tolerating empty values and trailing line endings."""

import os
from collections.abc import Mapping

RUN_ID_VARIABLE = "RAFTCACHE_RUN_ID"
"""Identifies a run of a local cluster, from `up` to `down`, in each of its processes."""


def read_variable(name: str, environment: Mapping[str, str] = os.environ) -> str:
    """Return the value of a variable, or an empty string if it has none.

    An empty variable counts as unset, because that is what ``${NAME:-}`` gives. A line ending is
    not part of the value: a shell keeps the carriage return when it reads a file from Windows.
    """
    return environment.get(name, "").rstrip("\r\n")
