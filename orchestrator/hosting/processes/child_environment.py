"""The environment in which a command of the user addresses the cluster that it was started for."""

import os
from collections.abc import Mapping

from raftcache.client.discovery import ENDPOINTS_VARIABLE
from raftcache.common.process.environment import read_variable

from ..config import FILE_VARIABLE

FENCE_KEY = "RAFTCACHE_FENCE_KEY"
FENCE_CREATE_REV = "RAFTCACHE_FENCE_CREATE_REV"
REDIS_URL = "RAFTCACHE_REDIS_URL"
JOB_URL = "RAFTCACHE_JOB_URL"
HTTP_URL = "RAFTCACHE_HTTP_URL"


def child_environment(variables: Mapping[str, str]) -> dict[str, str]:
    """Return our environment with these variables, without another cluster's fence and URLs."""
    inherited = dict(os.environ)
    outer = read_variable(ENDPOINTS_VARIABLE)
    inner = variables.get(ENDPOINTS_VARIABLE, outer)
    # `lock` and `run` set FILE_VARIABLE. Without it, the variables are the user's own.
    if FILE_VARIABLE in inherited and set(outer.split(",")).isdisjoint(inner.split(",")):
        for name in (FENCE_KEY, FENCE_CREATE_REV, REDIS_URL, JOB_URL, HTTP_URL):
            inherited.pop(name, None)
    return {**inherited, **variables}
