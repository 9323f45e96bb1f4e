"""The commands with which workers take jobs."""

from typing import Final

from raftcache.gateway.redis.resp.replies import NULL_ARRAY, ReplyError

from .collections import blocking_pops

PLAIN_POPS: Final = frozenset({"lpop", "rpop", "lmpop", "spop", "zpopmin", "zpopmax", "zmpop"})
GROUP_READS: Final = frozenset({"xreadgroup", "xclaim", "xautoclaim"})
POPS: Final = (
    PLAIN_POPS | GROUP_READS | {"lmove", "rpoplpush"} | {row.name for row in blocking_pops.ROWS}
)
"""The pops in a wide sense: also moves, and the reads and claims of consumer groups."""


def has_job(reply: object, name: str = "") -> bool:
    """Return whether the reply of a command in ``POPS`` hands out an element."""
    if isinstance(reply, list):
        return bool(reply[1] if name == "xautoclaim" else reply)
    return not (reply is None or reply is NULL_ARRAY or isinstance(reply, ReplyError))
