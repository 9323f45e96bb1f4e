"""The keys of a work queue and their values, for clients, nodes and tools.

Each key begins with the prefix of the queue, followed by:

- ``last~pinned``: the counter for job IDs. Jobs are ordered by ID.
- ``data/ID~pinned``: the job's payload.
- ``state/jobs/ID~pinned``: the job's number of attempts and its due time. A job that has a payload
  but no state has failed and is *set aside*, as in a dead-letter queue.
- ``state/claims/ID``: the worker's claim. It is bound to the worker's session, and fences the
  worker's writes.
- ``errors/ID~pinned``: the last exception. For a failed job, the version of this key is the number
  of attempts, unless the value ends with ``(attempts: N)``.

The store removes the claim and the error of a job whose data is deleted.

The stored state is a number that ``int()`` can parse, followed by the due time, which is encoded as
white space. Jobs without a delay also have this field, so that adding a delay needs no memory in a
full cache.
"""

import re
from typing import Final

from raftcache.operations import PINNED_SUFFIX

COUNTER: Final = b"last" + PINNED_SUFFIX
DATA: Final = b"data/"
STATE: Final = b"state/"
JOBS: Final = STATE + b"jobs/"
CLAIMS: Final = STATE + b"claims/"
ERRORS: Final = b"errors/"
IMPORT_PROGRESS: Final = STATE + b"import" + PINNED_SUFFIX
"""This key exists while `import` writes the queue, and remains if the import is interrupted."""
ID_DIGITS: Final = 19

DUE: Final = 1
"""The due time for an elapsed delay. Claiming the job sets it to 0, and releasing restores it."""

_END: Final = re.compile(
    rb"/(?:(data/|state/jobs/|errors/)(\d{19})~pinned|(state/claims/)(\d{19}))\Z"
)
_QUEUE: Final = re.compile(rb"queue//?[^/]+/\Z")
_END_BYTES: Final = 1 + len(JOBS) + ID_DIGITS + len(PINNED_SUFFIX)
_STATE: Final = re.compile(rb"(\d{6})([ \t\n\r]{22})?")
_ATTEMPTS: Final = re.compile(rb"\n\(attempts: (\d{1,6})\)\Z")
_SPACES: Final = b" \t\n\r"
"""The four white space characters that encode the due time in base 4."""
_TO_DIGITS: Final = bytes.maketrans(_SPACES, b"0123")


def job_key(queue: bytes, folder: bytes, job_id: int) -> bytes:
    """Return the key of a job in a folder such as :data:`DATA`; ``queue`` is the prefix."""
    suffix = b"" if folder == CLAIMS else PINNED_SUFFIX
    return b"%b%b%0*d%b" % (queue, folder, ID_DIGITS, job_id, suffix)


def parse_key(key: bytes) -> tuple[bytes, bytes, int] | None:
    """Split a key into the arguments of :func:`job_key`. Return None if it is not a job's key."""
    match = _END.search(key, max(0, len(key) - _END_BYTES))
    if match is None or b"queue/" not in key:
        return None
    return key[: match.start() + 1], match[1] or match[3], int(match[2] or match[4])


def prefix_of_queue(key: bytes) -> bytes:
    """Return the prefix of the work queue that has this key; empty for all other keys."""
    if b"queue/" not in key:
        return b""
    job = parse_key(key)
    prefix = job[0] if job else key.removesuffix(COUNTER).removesuffix(IMPORT_PROGRESS)
    return prefix if prefix != key and _QUEUE.search(prefix) else b""


def encode_state(attempts: int, due_ms: int) -> bytes:
    """Encode the state of a job that can't be claimed before the cluster time ``due_ms``."""
    return b"%06d" % attempts + bytes([_SPACES[due_ms >> bit & 3] for bit in range(42, -1, -2)])


def parse_state(value: bytes) -> tuple[int, int] | None:
    """Decode a job's state into (attempts, due time). Return None if the value is invalid."""
    match = _STATE.fullmatch(value)
    return match and (int(match[1]), int((match[2] or b"0").translate(_TO_DIGITS), 4))


def replace_state(value: bytes, attempts: int, due_ms: int) -> bytes:
    """Encode a job's state with the same length as the old state, ``value``.

    The new state has a due time field only if the old state has that field.
    """
    return encode_state(attempts, due_ms)[: len(value)]


def encode_error(error: bytes, attempts: int, version: int) -> bytes:
    """Encode the ``errors/`` value of a failed job. ``version`` is the version of that key."""
    if error and parse_error(error, version) == (error, attempts):
        return error
    return b"%b\n(attempts: %d)" % (error, attempts)


def parse_error(value: bytes, version: int) -> tuple[bytes, int]:
    """Return the last exception, which is empty if there was none, and the attempts."""
    match = _ATTEMPTS.search(value)
    return (value[: match.start()], int(match[1])) if match else (value, version)
