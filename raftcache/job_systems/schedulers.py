"""Identifies the due jobs of the schedulers that remove them first, and push them afterwards.

The other libraries move a due job atomically, or keep a copy until it is pushed.
"""

import re
import zlib
from contextlib import suppress
from typing import Final, NamedTuple

_HEAD_BYTES: Final = 1_024
"""How much of a compressed job is unpacked. Huey's ID comes first."""
_TIME_BYTES: Final = 8
"""In a queue with priorities, Huey puts the time before each job. Its first byte is zero."""


class JobScheduler(NamedTuple):
    """A scheduler whose script returns the due jobs that it has removed from its first key."""

    schedule: re.Pattern[bytes]
    """The names of that key."""
    queue_marker: bytes
    """A substring of the keys to which the scheduler pushes the jobs."""
    id: re.Pattern[bytes]
    """A part of a job that the scheduler leaves unchanged, although it encodes the job again."""
    is_generic: bool = False
    """Whether other programs have keys with such names, so that only the ID shows a job."""

    def id_of(self, job: bytes) -> int | None:
        """Return the hash of a job's ID; None if the element is no job.

        All jobs that can't be read, because they are encrypted for example, have the ID 0.
        """
        start = _TIME_BYTES if job.startswith(b"\0") else 0
        with suppress(zlib.error):  # Huey can compress with gzip or zlib.
            job = zlib.decompressobj(32 + zlib.MAX_WBITS).decompress(job[start:], _HEAD_BYTES)
        if match := self.id.search(job):
            return hash(match[0])
        return None if self.is_generic else 0


_HUEY: Final = JobScheduler(
    re.compile(rb"huey\.schedule\..*"),
    b"huey.redis.",
    # The first field of a pickled message, or else the first UUID.
    re.compile(rb"(?s)huey\.registry.{1,32}?\(.{2}\0*[ -~]{0,255}|[0-9a-f-]{36}"),
)
_SIDEKIQ: Final = JobScheduler(
    re.compile(rb"(.*:)?(schedule|retry)"),
    b"queue:",
    re.compile(rb'"jid":"[^"]{1,128}"'),
    is_generic=True,
)


def scheduler_of(name: bytes) -> JobScheduler | None:
    """Return the scheduler that takes due jobs from a key with this name, if any."""
    return next((each for each in (_HUEY, _SIDEKIQ) if each.schedule.fullmatch(name)), None)
