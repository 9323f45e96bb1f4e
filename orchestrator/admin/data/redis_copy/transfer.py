"""Copies databases in either direction, and then compares both sides with what was copied."""

import time
from collections import Counter
from collections.abc import Callable, Iterator
from typing import Final

from raftcache.limits import TTL_MS_MAX

from ....display import counted, shorten
from ....progress import ProgressNotes
from .findings import Findings, Problem
from .ledger import Entry, Fingerprint, Fingerprinter, Ledger
from .sides import Chunk, Reader, Writer

NAME_CONFLICT: Final = Problem(
    "name_conflict",
    "keys can't be copied, because another database with the same destination has the same "
    "names; change --map-db",
)
EXISTS: Final = Problem(
    "exists", "keys already exist with other contents, and were kept; --force overwrites them"
)
SOURCE_CHANGED: Final = Problem(
    "source_changed",
    "the source has changed during the copy; stop its clients, and run the command again",
    names_all=False,
)
DESTINATION_DIFFERS: Final = Problem(
    "destination_differs",
    "copied keys differ at the destination: a client has changed them, or they were evicted "
    "because the cache is too small (cache.max_bytes, or maxmemory in Redis)",
    names_all=False,
)

_TOLERANCE_SECONDS: Final = 2.0
"""By how much the expiry of two equal keys may differ, if nothing has stalled."""
_STALL_SECONDS: Final = 0.5


class Transfer:
    """Copies keys from a source to a destination, and verifies the copy.

    ``routes`` maps each source database to its destination database.
    """

    def __init__(
        self, routes: dict[int, int], ledger: Ledger, findings: Findings, notes: ProgressNotes
    ) -> None:
        self.routes = routes
        self.keys: Counter[int] = Counter()
        """How many keys of each database of the source were written or kept."""
        self.written = 0
        self._ledger = ledger
        self._findings = findings
        self._notes = notes
        self._tolerance = _TOLERANCE_SECONDS
        self._last_chunk_at = time.monotonic()
        # A longer time to live is read as the maximum each time, so its deadline seems to move.
        self._latest_deadline = self._last_chunk_at + TTL_MS_MAX / 1_000

    def copy(self, reader: Reader, writer: Writer, total: int, verb: str = "copied") -> None:
        """Copy all keys. ``total`` and ``verb`` appear in the progress messages."""
        fingerprinter = Fingerprinter()
        for source, destination in self.routes.items():
            is_shared = [*self.routes.values()].count(destination) > 1
            for read in self._chunks(reader, source):
                chunk = self._without_conflicts(read, source) if is_shared else read
                kept = {*writer.write(destination, chunk.current_rows())}
                for key in fingerprinter.completed_by(chunk):
                    self._ledger.add(source, destination, key, was_kept=key.name in kept)
                    self.keys[source] += 1
                    self.written += key.name not in kept
                self._report(f"{verb} {self.keys.total():,} of about {total:,} keys", chunk)

    def _without_conflicts(self, chunk: Chunk, source: int) -> Chunk:
        rows = []
        for row in chunk.rows:
            if other := self._ledger.find(self.routes[source], row.key):
                detail = f"also in database {other.source}"
                self._findings.add(NAME_CONFLICT, source, row.key, detail)
            else:
                rows.append(row)
        return chunk._replace(rows=rows)

    def compare_destination(
        self, reader: Reader, has_key: Callable[[int, bytes], bool] | None = None
    ) -> None:
        """Find the keys that the destination lacks, or has with other contents.

        ``has_key`` finds the kept keys that ``reader`` skips, such as the types of modules.
        """
        self._ledger.begin_pass()
        for database in sorted({self.routes[source] for source in self.keys}):
            other_keys = 0
            example = b""
            for key in self._fingerprints(reader, database, "destination"):
                if (entry := self._ledger.find(database, key.name)) is None:
                    other_keys += 1
                    example = example or key.name
                    continue
                self._ledger.mark_seen(database, key.name)
                if difference := self._difference(entry, key):
                    problem = EXISTS if entry.was_kept else DESTINATION_DIFFERS
                    self._findings.add(problem, database, key.name, difference)
            if other_keys:
                self._warn_of_other_keys(database, other_keys, example)
        for _, database, name, was_kept in self._ledger.unseen(time.monotonic() + self._tolerance):
            if was_kept and has_key and has_key(database, name):
                self._findings.add(EXISTS, database, name)
            else:
                self._findings.add(DESTINATION_DIFFERS, database, name, "missing")

    def _warn_of_other_keys(self, database: int, count: int, example: bytes) -> None:
        name = shorten(example.decode(errors="replace"))
        self._findings.warn(
            f"database {database} of the destination also has {counted(count, 'key')} that this "
            f"copy did not write, such as {name!r}. Keep the keys that clients have written. "
            "Delete keys that remain from an earlier copy, or finished jobs may run again"
        )

    def compare_source(self, reader: Reader, routes: dict[int, int]) -> None:
        """Report the source keys that were created, changed or deleted since they were copied.

        ``routes`` also includes the databases that were empty during the copy.
        """
        self._ledger.begin_pass()
        for source, destination in routes.items():
            for key in self._fingerprints(reader, source, "source"):
                if (entry := self._ledger.find(destination, key.name)) is None:
                    self._findings.add(SOURCE_CHANGED, source, key.name, "new")
                elif entry.source != source:
                    self._findings.add(NAME_CONFLICT, source, key.name)
                else:
                    self._ledger.mark_seen(destination, key.name)
                    if difference := self._difference(entry, key):
                        self._findings.add(SOURCE_CHANGED, source, key.name, difference)
        for source, _, name, _ in self._ledger.unseen(time.monotonic() + self._tolerance):
            self._findings.add(SOURCE_CHANGED, source, name, "deleted; its copy remains")

    def _difference(self, entry: Entry, key: Fingerprint) -> str:
        """Describe how a key differs from what was copied, or return "" if it is equal."""
        if entry.digest != key.digest:
            return "different value"
        if entry.deadline is None or key.deadline is None:
            is_equal = entry.deadline == key.deadline
        else:
            earlier, later = sorted((entry.deadline, key.deadline))
            is_equal = min(later, self._latest_deadline) - earlier <= self._tolerance
        return "" if is_equal else "different time to live"

    def _fingerprints(self, reader: Reader, database: int, side: str) -> Iterator[Fingerprint]:
        fingerprinter = Fingerprinter()
        compared = 0
        for chunk in self._chunks(reader, database):
            for key in fingerprinter.completed_by(chunk):
                compared += 1
                yield key
            self._report(f"compared {compared:,} keys in database {database} of the {side}", chunk)

    def _chunks(self, reader: Reader, database: int) -> Iterator[Chunk]:
        """Yield the chunks of a database, and measure the stalls between them.

        A stall or a failover delays writes and stops the cluster's clock. The comparison of expiry
        times therefore tolerates a difference that grows by the duration of each stall.
        """
        for chunk in reader.chunks(database):
            now = time.monotonic()
            if (pause := now - self._last_chunk_at) > _STALL_SECONDS:
                self._tolerance += pause
            self._last_chunk_at = now
            yield chunk

    def _report(self, progress: str, chunk: Chunk) -> None:
        if chunk.rows and (part := chunk.rows[-1].part) and part.end < part.length:
            progress += f", and {part.end:,} of {part.length:,} elements of a {part.type}"
        self._notes.say(progress)
