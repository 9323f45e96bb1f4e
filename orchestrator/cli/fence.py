"""The fence that `lock` hands to its command, and the option with which writes use it."""

import os
import re
from collections.abc import Iterator
from contextlib import closing, contextmanager

from raftcache.client import Fence
from raftcache.common.text.program import PROGRAM
from raftcache.errors import BadRequest, Unsupported
from raftcache.limits import INT64_MAX, KEY_BYTES_MAX

from ..admin.access import require_supported_nodes
from ..admin.data.client import OneShotClient
from ..errors import UsageError
from ..hosting.processes.child_environment import FENCE_CREATE_REV, FENCE_KEY
from .command import CommandCall, switch

FENCE = switch(
    "--fence",
    help="inside `lock`: write only while the lock is held; otherwise exit code 1",
)


@contextmanager
def open_client(call: CommandCall, seconds: float) -> Iterator[OneShotClient]:
    """Open a client for the cluster of a command. With ``--fence``, all its writes are fenced.

    Raises:
        UsageError: the environment has no fence.
        BadConfiguration: a request was refused, and a node is too old.
    """
    fence = _read_fence() if getattr(call.options, "fence", False) else None
    client = call.cluster.client(call.request_seconds(seconds))
    client.fence = fence
    with closing(client):
        try:
            yield client
        except UsageError as error:
            if isinstance(error.__cause__, BadRequest | Unsupported):
                require_supported_nodes(call.cluster)
            raise


def _read_fence() -> Fence:
    key, revision = (os.environ.get(name, "") for name in (FENCE_KEY, FENCE_CREATE_REV))
    if not 1 <= len(os.fsencode(key)) <= KEY_BYTES_MAX:
        raise _no_fence(f"a key in {FENCE_KEY}")
    if not re.fullmatch(r"[0-9]{1,19}", revision) or not 1 <= int(revision) <= INT64_MAX:
        raise _no_fence(f"a revision in {FENCE_CREATE_REV}")
    return Fence(os.fsencode(key), int(revision))


def _no_fence(wanted: str) -> UsageError:
    return UsageError(
        f"--fence needs {wanted}",
        nothing_was="written",
        hint=f"{PROGRAM} lock NAME -- CMD   sets it for CMD",
    )
