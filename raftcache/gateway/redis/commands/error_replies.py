"""Converts errors of the cluster to error replies.

Clients retry a command after ``LOADING``, ``TRYAGAIN``, ``MASTERDOWN``, ``CLUSTERDOWN`` or
``READONLY``. The gateway has already tried for its whole timeout, so it uses none of these codes.
"""

from typing import Final

from raftcache import errors
from raftcache.errors import RequestError, of_last_step, with_outcome
from raftcache.gateway.redis.resp.replies import ErrorCode, ReplyError, unavailable
from raftcache.settings import JOB_SHARE_SETTING

WRONG_TYPE: Final = "WRONGTYPE Operation against a key holding the wrong kind of value"

_TEMPORARY: Final = (errors.NoLeader, errors.NotLeader, errors.Overloaded, errors.Unreachable)
_UNFINISHED: Final = (ErrorCode.UNAVAILABLE, ErrorCode.UNCERTAIN, ErrorCode.WITHHELD)
_OUT_OF_MEMORY: Final = "OOM command not allowed when used memory > 'maxmemory'."
_IN_DOUBT: Final = "it may have been applied or may still be: read before you retry it"


def cause_of(error: errors.RequestError) -> str:
    """Return why the cluster is unavailable. A timeout alone shows no lack of a majority."""
    if isinstance(error, errors.NoLeader):
        return "no majority of the nodes answered in time"
    if isinstance(error, errors.Overloaded):
        return "the cluster is overloaded"
    return "the cluster did not answer in time"


def reply_of(error: errors.RequestError, *, writes: bool) -> ReplyError:
    """Return the reply of a command that has failed. ``writes``: it may change keys."""
    if writes and error.applied == "yes":
        return _uncertain(
            f"the write was applied, but its reply is lost ({of_last_step(error.reason)})"
        )
    if writes and error.applied != "no":
        reason = f"the cluster did not confirm the write ({error.reason})"
        return _uncertain(with_outcome(reason, "unknown", _IN_DOUBT))
    if isinstance(error, errors.WrongType) and error.extra.get("type"):
        return ReplyError(WRONG_TYPE)
    if isinstance(error, errors.OverQuota):
        if advice := error.extra.get("advice"):
            return ReplyError(f"{_OUT_OF_MEMORY} Nothing was changed ({error}). {advice}")
        if error.extra.get("setting") == JOB_SHARE_SETTING:
            return ReplyError(f"{_OUT_OF_MEMORY} Nothing was changed ({error})")
        return ReplyError(_OUT_OF_MEMORY)
    if isinstance(error, errors.InternalError):
        return ReplyError(f"ERR nothing was changed, because of an internal error ({error})")
    if is_unavailable(error, writes=writes):
        outcome = "the write was not applied" if writes else "nothing was read"
        reason = f"{cause_of(error)}: try again later ({error.reason})"
        return unavailable(with_outcome(reason, "no", outcome))
    return ReplyError(f"ERR {error}")


def is_unavailable(error: errors.RequestError | ReplyError, *, writes: bool) -> bool:
    """Return whether a command has done nothing, only because the cluster has not answered."""
    if isinstance(error, ReplyError):
        return error.code is ErrorCode.UNAVAILABLE
    if error.applied == "no":
        return isinstance(error, _TEMPORARY)
    return not writes and not isinstance(error, errors.InternalError)


def partly_done(what: str, error: RequestError) -> ReplyError:
    """Return the reply of a write that has failed after some of its chunks were applied."""
    cause = of_last_step(error.reason)
    return _uncertain(
        f"the command was interrupted, and may have been applied only to {what}: retry it ({cause})"
    )


def _uncertain(reason: str) -> ReplyError:
    return ReplyError(f"UNCERTAIN {reason}", ErrorCode.UNCERTAIN)


def is_final(reply: object) -> bool:
    """Return False for an error that only says that the gateway has stopped waiting."""
    return not isinstance(reply, ReplyError) or reply.code not in _UNFINISHED


class ReplySizeError(ReplyError):
    """A reply would exceed its size limit."""


def check_reply_size(size: int, bytes_max: int, advice: str) -> None:
    """Refuse a reply of ``size`` bytes if it exceeds a limit."""
    if size > bytes_max:
        raise ReplySizeError(f"ERR the reply would exceed {bytes_max >> 20} MiB: {advice}")
