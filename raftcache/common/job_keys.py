"""The keys of a work queue and their values, for clients, nodes and tools.

After the prefix of the queue:

- ``last~pinned`` counts the jobs. Their IDs define the order.
- ``data/ID~pinned`` has the value of a job.
- ``state/jobs/ID~pinned`` has its attempts and the end of its delay. A job with data and without
  this key is set aside.
- ``state/claims/ID`` is bound to the session of the worker, and is the fence of its writes.
- ``errors/ID~pinned`` has the last exception. The attempts of a job that is set aside are the
  version of this key, unless its value ends with another number.

The store removes the claim and the error of a job whose data is deleted.

Compatibility with 0.1.0: its workers read a state with ``int()``, and delete no keys but the data,
the state and the claim. So the end of a delay is a part of the state, in the form of white space.
It is there even without a delay, so that a full cache has room for one.
"""

import re
from typing import Final

from ..operations import PINNED_SUFFIX

COUNTER: Final = b"last" + PINNED_SUFFIX
DATA: Final = b"data/"
STATE: Final = b"state/"
JOBS: Final = STATE + b"jobs/"
CLAIMS: Final = STATE + b"claims/"
ERRORS: Final = b"errors/"
IMPORT_PROGRESS: Final = STATE + b"import" + PINNED_SUFFIX
"""A queue has this key while `import` writes it, and after that was interrupted."""
ID_DIGITS: Final = 19

DUE: Final = 1
"""The end of a delay that has passed. A claim replaces it with 0, and a release sets it again."""

_END: Final = re.compile(
    rb"/(?:(data/|state/jobs/|errors/)(\d{19})~pinned|(state/claims/)(\d{19}))\Z"
)
_QUEUE: Final = re.compile(rb"queue//?[^/]+/\Z")
_END_BYTES: Final = 1 + len(JOBS) + ID_DIGITS + len(PINNED_SUFFIX)
_STATE: Final = re.compile(rb"(\d{6})([ \t\n\r]{22})?")
_ATTEMPTS: Final = re.compile(rb"\n\(attempts: (\d{1,6})\)\Z")
_SPACES: Final = b" \t\n\r"
"""The digits of base 4."""
_TO_DIGITS: Final = bytes.maketrans(_SPACES, b"0123")


def job_key(queue: bytes, folder: bytes, job_id: int) -> bytes:
    """Return the key of a job in a folder such as :data:`DATA`; ``queue`` is the prefix."""
    suffix = b"" if folder == CLAIMS else PINNED_SUFFIX
    return b"%b%b%0*d%b" % (queue, folder, ID_DIGITS, job_id, suffix)


def parse_key(key: bytes) -> tuple[bytes, bytes, int] | None:
    """Return the arguments of :func:`job_key` for a key; None: it is not that of a job."""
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
    """Return the state of a job that is not claimed before the cluster time ``due_ms``."""
    return b"%06d" % attempts + bytes([_SPACES[due_ms >> bit & 3] for bit in range(42, -1, -2)])


def parse_state(value: bytes) -> tuple[int, int] | None:
    """Return the arguments of :func:`encode_state` for a value; None: it is not a state."""
    match = _STATE.fullmatch(value)
    return match and (int(match[1]), int((match[2] or b"0").translate(_TO_DIGITS), 4))


def replace_state(value: bytes, attempts: int, due_ms: int) -> bytes:
    """Return a state of the same length as ``value``, which may have no room for a delay."""
    return encode_state(attempts, due_ms)[: len(value)]


def encode_error(error: bytes, attempts: int, version: int) -> bytes:
    """Return the value in ``errors/`` of a job that is set aside, for a key with this version."""
    if error and parse_error(error, version) == (error, attempts):
        return error
    return b"%b\n(attempts: %d)" % (error, attempts)


def parse_error(value: bytes, version: int) -> tuple[bytes, int]:
    """Return the last exception, which is empty if there was none, and the attempts."""
    match = _ATTEMPTS.search(value)
    return (value[: match.start()], int(match[1])) if match else (value, version)
