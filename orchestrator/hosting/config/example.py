"""The cluster.yaml that `init` writes. It fits on one screen."""

import re
from typing import Final

from raftcache.common.text.program import PROGRAM_NAME

from .spec import PASSWORD_VARIABLE

LOWERED: Final = "# lowered to save memory"
_COMMENT_COLUMN: Final = 32
_TEXT: Final = f"""\
# `{PROGRAM_NAME} up` starts it. More settings: docs/reference/configuration.md
cluster: demo
nodes: 3                        # 3 nodes tolerate one failure, 5 tolerate two
base_port: 7400                 # node k is at base_port + k; auto: free ports
raft:
  heartbeat: 50ms
  election_timeout: 150ms-300ms # raise both times on a slow or busy host
storage:
  durability: fsync             # os and memory do not survive a power failure
limits:
  value: 8MiB                   # the largest value
  request: 24MiB                # the largest request, batches included
  history: 32MiB                # past changes that watches can read
cache:
  max_bytes: 1536MiB            # memory for keys and values on each node
  eviction: volatile-lru        # evicts only keys with a TTL; allkeys-lru: any
  never_evict: [15]             # the Redis databases for job queues
  max_job_percent: 50           # their share of max_bytes
chaos:
  enabled: true                 # allows faults of links and disks
gateway:
{{addresses}}
"""
_ON_LOOPBACK: Final = """\
  http: auto                    # the live page and HTTP, at base_port + 80
  redis: auto                   # Redis clients, at base_port + 79"""
_IN_PLAINTEXT: Final = f"""\
  http: 0.0.0.0:7480            # the live page and HTTP
  redis: 0.0.0.0:7479           # Redis clients
  plaintext: true               # no TLS; clients need {PASSWORD_VARIABLE}"""


def example(*, plaintext: bool = False, sizes: dict[str, str] | None = None) -> str:
    """Return the text of the file. docs/reference/configuration.md explains its sizes."""
    text = _TEXT.format(addresses=_IN_PLAINTEXT if plaintext else _ON_LOOPBACK)
    for name, size in (sizes or {}).items():
        section, _, key = name.partition(".")
        line = f"  {key}: {size}".ljust(_COMMENT_COLUMN) + _mark(size)
        text, found = re.subn(rf"(?m)^  {key}: .*", line, text)
        if not found:
            heading = f"\n{section}:\n"
            text = text.replace(heading, f"{heading}{line}\n")
    return text


def is_marked(text: str, name: str, size: str) -> bool:
    """Return whether the text of a file says that a setting was lowered to this size."""
    key = name.partition(".")[2]
    return re.search(rf"(?m)^ +{key}: .*{re.escape(_mark(size))}", text) is not None


def _mark(size: str) -> str:
    """Repeat the size in the comment, which shows whether the user has changed the setting."""
    return f"{LOWERED} ({size})"
