"""The exceptions of Raft Cache.

Errors of requests are divided first by whether the operation may have taken effect:

    RaftCacheError
    ├── DefiniteError             the operation had no effect and never will
    │   ├── BadRequest            the request is malformed
    │   ├── Unsupported           an unknown field, or a feature that is disabled or too new
    │   ├── TooLarge              a key, value, batch or range exceeds a limit
    │   ├── NotLeader             this node is not the leader and was asked not to forward
    │   ├── NoLeader              no leader was known before the deadline
    │   ├── Conflict              a condition does not match; has ``mod_rev`` and ``value``
    │   ├── Fenced                the lock of the fence is no longer held
    │   ├── WrongType             the key has a collection, or ``incr`` finds no integer
    │   ├── OutOfRange            the result does not fit in a signed 64-bit integer
    │   ├── WindowFull            ``seq`` is too far above ``ack``
    │   ├── ResultsFull           too many popped elements are not acknowledged
    │   ├── Compacted             the revision is no longer in the history; has ``oldest``
    │   ├── OverQuota             the cache is full and nothing can be evicted
    │   ├── NoSpace               the disk is full
    │   ├── Overloaded            a queue is full; has ``retry_after_ms``
    │   ├── Unauthorized          no valid credentials
    │   ├── Forbidden             not allowed on this socket
    │   ├── Unreachable           no node could be reached; nothing was sent
    │   └── Undecodable           the client's codec cannot decode a stored value
    ├── IndefiniteError           the operation may have taken effect, or may still do so
    │   ├── OutcomeUnknown        the request was sent, but no reply arrived
    │   │   └── Timeout           no reply arrived before the deadline
    │   ├── SessionExpired        the session has ended
    │   ├── StaleSeq              the result of this write is no longer stored
    │   └── InternalError         a defect in the server
    ├── KeyFileError              a credential cannot be used
    ├── NoLocalCluster            no local cluster runs (in ``raftcache.client``)
    ├── LeaseLost                 a lock or a job is no longer held (in ``client.recipes``)
    ├── MalformedFrames           a socket received bytes that are not a valid message
    └── StorageError              a node's data directory cannot be used
        ├── CorruptRecord         a file is damaged; has ``path`` and ``offset``
        ├── DirectoryLocked       another process is using the directory
        ├── WrongDirectory        it belongs to another node or cluster, or is incomplete
        │   └── StateLost         the node has lost its Raft state and must join again
        └── DiskFailed            a write or fsync failed, and the process must end
"""

from functools import partial
from typing import Any, ClassVar, Final

_OUTCOMES: Final = {
    "no": "nothing was changed",
    "unknown": "the write may have been done: read before you write again",
}
_TOLD: Final = {"no": ("nothing was",), "unknown": ("may or may not", "may have been done")}
"""The words of a node's message that already tells the outcome. The store's messages are part of
the replicated state, so they can't be changed."""
_ONE_STEP: Final = " (this concerns only the last step)"


def with_outcome(reason: str, applied: str, sentence: str = "") -> str:
    """Return the message of an error that tells once whether its operation has had an effect.

    ``sentence`` replaces the usual words for ``applied``. Nothing is added unless that is "no" or
    "unknown".
    """
    if applied not in _OUTCOMES or any(words in reason for words in _TOLD[applied]):
        return reason
    separator = "\n" if "\n" in reason else "; "
    return f"{reason}{separator}{sentence or _OUTCOMES[applied]}"


def of_last_step(reason: str) -> str:
    """Return why a step has failed, so that a node's words can't deny the earlier steps."""
    return reason + _ONE_STEP if "nothing was" in reason and _ONE_STEP not in reason else reason


class RaftCacheError(Exception):
    """The base class of all Raft Cache errors."""


class RequestError(RaftCacheError):
    """A request failed.

    Attributes:
        code: The error code in the protocol.
        applied: Whether the operation took effect: "no", "yes" or "unknown".
        node: The ID of the node that replied, or None.
        extra: Further fields of the reply.
    """

    code: ClassVar[str] = "internal"

    def __init__(
        self, message: str, *, applied: str = "unknown", node: str | None = None, **extra: Any
    ) -> None:
        self.reason = message
        """The message without the sentence about ``applied``, for printers with their own words."""
        self.is_write: bool = extra.pop("is_write", False)
        """Whether the reader would wonder about the effect, so that the message tells it."""
        self.message = with_outcome(message, applied) if self.is_write else message
        super().__init__(self.message)
        self.applied = applied
        self.node = node
        self.extra: dict[str, Any] = extra


class DefiniteError(RequestError):
    """The operation had no effect and never will."""

    def __init__(
        self, message: str, *, applied: str = "no", node: str | None = None, **extra: Any
    ) -> None:
        super().__init__(message, applied=applied, node=node, **extra)


class IndefiniteError(RequestError):
    """The operation may have taken effect, or may still do so."""


class BadRequest(DefiniteError):
    """The request is malformed; the message names the field."""

    code = "bad_request"


class Unsupported(DefiniteError):
    """The request has an unknown field, or uses a feature that is disabled or too new."""

    code = "unsupported"


class TooLarge(DefiniteError):
    """A key, value, batch or range exceeds a limit."""

    code = "too_large"


class NotLeader(DefiniteError):
    """The node is not the leader and was asked not to forward the request."""

    code = "not_leader"


class NoLeader(DefiniteError):
    """No leader was known before the deadline, and the request was not forwarded."""

    code = "no_leader"


class Conflict(DefiniteError):
    """A condition does not match the key. ``mod_rev`` and ``value`` show its current state."""

    code = "conflict"

    @property
    def mod_rev(self) -> int:
        """The current revision of the key. 0: the key does not exist."""
        return int(self.extra.get("mod_rev") or 0)

    @property
    def value(self) -> bytes | None:
        """The current value of the key as stored bytes. None: the key does not exist."""
        value = self.extra.get("value")
        assert value is None or isinstance(value, bytes)
        return value


class Fenced(DefiniteError):
    """The write was rejected because the lock in its ``fence`` is no longer held.

    The lock's key was deleted, or was created again with another ``create_rev``.
    """

    code = "fenced"


class WrongType(DefiniteError):
    """The key holds a Redis collection, or ``incr`` found a value that is not an integer.

    For a collection, ``extra["type"]`` is its type, such as ``list``.
    """

    code = "wrong_type"


class OutOfRange(DefiniteError):
    """The result does not fit in a signed 64-bit integer."""

    code = "out_of_range"


class WindowFull(DefiniteError):
    """The session has too many unacknowledged writes: ``seq`` is too far above ``ack``."""

    code = "window_full"


class ResultsFull(DefiniteError):
    """An operation was refused because the session's unacknowledged results are too large.

    The cluster keeps each result, such as popped elements, until the client acknowledges it. A
    write to a Redis database that a large transaction has locked can also get this error.
    """

    code = "results_full"


class Compacted(DefiniteError):
    """The revision is no longer in the history, which begins at ``extra['oldest']``."""

    code = "compacted"


class OverQuota(DefiniteError):
    """The cache is full and nothing can be evicted."""

    code = "over_quota"


class NoSpace(DefiniteError):
    """The disk is full."""

    code = "no_space"


class Overloaded(DefiniteError):
    """A queue of the node is full; try again after ``extra['retry_after_ms']``."""

    code = "overloaded"


class Unauthorized(DefiniteError):
    """The request has no valid credentials."""

    code = "unauthorized"


class Forbidden(DefiniteError):
    """The request is not allowed on this socket."""

    code = "forbidden"


class Unreachable(DefiniteError):
    """No node could be reached before the deadline, and nothing was sent."""

    code = "unreachable"


class Undecodable(DefiniteError):
    """The client's codec cannot decode a stored value."""

    code = "undecodable"

    @property
    def key(self) -> bytes:
        """The key of the value."""
        key = self.extra.get("key", b"")
        assert isinstance(key, bytes)
        return key

    @property
    def stored(self) -> bytes:
        """The stored bytes."""
        stored = self.extra.get("stored", b"")
        assert isinstance(stored, bytes)
        return stored


class OutcomeUnknown(IndefiniteError):
    """The request was sent, but no reply arrived."""

    code = "timeout"


class Timeout(OutcomeUnknown):
    """No reply arrived before the deadline."""

    code = "timeout"


class SessionExpired(IndefiniteError):
    """The session has ended. Whether an unanswered write took effect cannot be determined."""

    code = "session_expired"


class StaleSeq(IndefiniteError):
    """The client has already acknowledged this write, so its result has left the reply cache."""

    code = "stale_seq"


class InternalError(IndefiniteError):
    """A defect in the server; its log has the details."""

    code = "internal"


class KeyFileError(RaftCacheError):
    """A credential is missing or cannot be used; the message names it and says what to do."""


class MalformedFrames(RaftCacheError):
    """A socket received bytes that are not a valid message; the error names the endpoint."""


class StorageError(RaftCacheError):
    """A node's data directory cannot be used; the message names it and says what to do."""


class CorruptRecord(StorageError):
    """A file is damaged at ``offset``, in bytes from its start."""

    def __init__(self, message: str, *, path: str, offset: int) -> None:
        super().__init__(message)
        self.path = path
        self.offset = offset

    def __reduce__(self) -> tuple[Any, ...]:
        """Pickle the error with the arguments that have no default."""
        return partial(type(self), path=self.path, offset=self.offset), self.args


class DirectoryLocked(StorageError):
    """Another process is using this directory."""


class WrongDirectory(StorageError):
    """The directory belongs to another node or cluster, or is incomplete."""


class StateLost(WrongDirectory):
    """The node may have lost its term, vote and log, so it must join again as a new member.

    The node joins automatically if its settings name other nodes. Otherwise it does not start.
    """


class DiskFailed(StorageError):
    """A write or fsync failed. The contents of the disk are unknown, so the process must end."""


def _by_code() -> dict[str, type[RequestError]]:
    found: dict[str, type[RequestError]] = {}
    waiting: list[type[RequestError]] = [DefiniteError, IndefiniteError]
    while waiting:
        error = waiting.pop(0)
        if "code" in vars(error) and error is not Undecodable:  # nodes never send this code
            found.setdefault(error.code, error)
        waiting.extend(error.__subclasses__())
    found["timeout"] = Timeout
    return found


ERRORS_BY_CODE: dict[str, type[RequestError]] = _by_code()
"""Maps error codes to classes. For others, ``applied`` decides (docs/reference/protocol.md)."""
NO_ANSWER: Final = (NoLeader, Overloaded, Unreachable, IndefiniteError)
"""The errors of a cluster that does not answer."""
REFUSALS: Final = (TooLarge, OverQuota, NoSpace)
"""The errors for a value that the cluster can't store."""
