"""Copies databases in either direction, and then compares both sides with what was copied."""

import sqlite3
import time
from collections import Counter
from collections.abc import Callable, Iterator
from typing import Final, NamedTuple

from raftcache.limits import TTL_MS_MAX

from ....display import counted, shorten
from ....progress import ProgressNotes
from .findings import Findings, Problem
from .ledger import PARTITIONS, Fingerprint, Fingerprinter, Ledger
from .name_registry import NameRegistry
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

TOLERANCE_SECONDS: Final = 2.0
"""By how much the expiry of two equal keys may differ, if nothing has stalled."""
_STALL_SECONDS: Final = 0.5


class _Partition(NamedTuple):
    """The keys of one partition, as they were copied and as a comparison has found them."""

    destination: int
    copied: dict[bytes, Fingerprint]
    found: list[Fingerprint]
    alive_at: float
    """A key that expires by this time may be absent."""

    def missing(self, present: set[bytes]) -> list[Fingerprint]:
        """Return the copied keys that are not present, although they can't have expired."""
        absent = [self.copied[name] for name in self.copied.keys() - present]
        return [key for key in absent if key.deadline is None or key.deadline > self.alive_at]


class Transfer:
    """Copies keys from a source to a destination, and verifies the copy.

    ``routes`` maps each source database to its destination database.
    """

    def __init__(
        self,
        routes: dict[int, int],
        scratch: sqlite3.Connection,
        findings: Findings,
        notes: ProgressNotes,
    ) -> None:
        self.routes = routes
        self.keys: Counter[int] = Counter()
        """How many keys of each database of the source were written or kept."""
        self.written = 0
        self._scratch = scratch
        self._copied = Ledger(scratch, "copied")
        self._findings = findings
        self._notes = notes
        self._tolerance = TOLERANCE_SECONDS
        self._last_chunk_at = time.monotonic()
        # A longer time to live is read as the maximum each time, so its deadline seems to move.
        self._latest_deadline = self._last_chunk_at + TTL_MS_MAX / 1_000

    def copy(self, reader: Reader, writer: Writer, total: int, verb: str = "copied") -> None:
        """Copy all keys. ``total`` and ``verb`` appear in the progress messages."""
        shared_destinations = {
            destination: NameRegistry(self._scratch, f"names_in_{destination}")
            for destination, sources in Counter(self.routes.values()).items()
            if sources > 1
        }
        for source, destination in self.routes.items():
            fingerprinter = Fingerprinter(source)
            names = shared_destinations.get(destination)
            for read in self._chunks(reader, source):
                chunk = self._without_conflicts(read, source, names) if names else read
                kept = set(writer.write(destination, chunk.current_rows()))
                if keys := list(fingerprinter.completed_by(chunk, kept)):
                    self._copied.add(destination, keys)
                    self.keys[source] += len(keys)
                    self.written += sum([not key.was_kept for key in keys])
                self._report(f"{verb} {self.keys.total():,} of about {total:,} keys", chunk)

    def _without_conflicts(self, chunk: Chunk, source: int, names: NameRegistry) -> Chunk:
        conflicts = names.add([row.key for row in chunk.rows], source)
        for name, other_source in conflicts.items():
            self._findings.add(NAME_CONFLICT, source, name, f"also in database {other_source}")
        return chunk._replace(rows=[row for row in chunk.rows if row.key not in conflicts])

    def compare_destination(
        self, reader: Reader, has_key: Callable[[int, bytes], bool] | None = None
    ) -> None:
        """Find the keys that the destination lacks, or has with other contents.

        ``has_key`` finds the kept keys that ``reader`` skips, such as the types of modules.
        """
        routes = {database: database for database in sorted(self._copied.destinations)}
        other_keys: Counter[int] = Counter()
        examples: dict[int, bytes] = {}
        for partition in self._read_again(reader, routes, "destination"):
            database = partition.destination
            for key in partition.found:
                if (copied := partition.copied.get(key.name)) is None:
                    other_keys[database] += 1
                    examples[database] = min(key.name, examples.get(database, key.name))
                elif difference := self._difference(copied, key):
                    problem = EXISTS if copied.was_kept else DESTINATION_DIFFERS
                    self._findings.add(problem, database, key.name, difference)
            for key in partition.missing({key.name for key in partition.found}):
                if key.was_kept and has_key and has_key(database, key.name):
                    self._findings.add(EXISTS, database, key.name)
                else:
                    self._findings.add(DESTINATION_DIFFERS, database, key.name, "missing")
        for database, count in other_keys.items():
            self._warn_of_other_keys(database, count, examples[database])

    def _warn_of_other_keys(self, database: int, count: int, example: bytes) -> None:
        name = shorten(example.decode(errors="replace"))
        self._findings.warn(
            f"database {database} of the destination also has {counted(count, 'key')} that this "
            f"copy did not write, such as {name!r}. Keep the keys that clients have written. "
            "Delete keys that remain from an earlier copy, or finished jobs may run again"
        )

    def compare_source(self, reader: Reader, routes: dict[int, int]) -> None:
        """Report the source keys that were created, changed or deleted since they were copied.

        ``routes`` also includes the databases that were empty during the copy. ``reader`` may yield
        a key more than once.
        """
        for partition in self._read_again(reader, routes, "source"):
            present = set()
            for key in partition.found:
                if (copied := partition.copied.get(key.name)) is None:
                    self._findings.add(SOURCE_CHANGED, key.database, key.name, "new")
                elif copied.database != key.database:
                    self._findings.add(NAME_CONFLICT, key.database, key.name)
                else:
                    present.add(key.name)
                    if difference := self._difference(copied, key):
                        self._findings.add(SOURCE_CHANGED, key.database, key.name, difference)
            for key in partition.missing(present):
                self._findings.add(
                    SOURCE_CHANGED, key.database, key.name, "deleted; its copy remains"
                )

    def _difference(self, copied: Fingerprint, key: Fingerprint) -> str:
        """Describe how a key differs from what was copied, or return "" if it is equal."""
        if copied.digest != key.digest:
            return "different value"
        if _are_known_to_differ(copied.groups_digest, key.groups_digest):
            return "different consumer groups"
        if _are_known_to_differ(copied.counters_digest, key.counters_digest):
            return "different counters of the stream"
        if copied.deadline is None or key.deadline is None:
            is_equal = copied.deadline == key.deadline
        else:
            earlier, later = sorted((copied.deadline, key.deadline))
            is_equal = min(later, self._latest_deadline) - earlier <= self._tolerance
        return "" if is_equal else "different time to live"

    def _read_again(
        self, reader: Reader, routes: dict[int, int], side: str
    ) -> Iterator[_Partition]:
        """Read all keys of one side, and then yield them together with the copied keys."""
        found = Ledger(self._scratch, "found")
        for database, destination in routes.items():
            for keys in self._fingerprints(reader, database, side):
                found.add(destination, keys)
        alive_at = time.monotonic() + self._tolerance
        for destination in sorted(self._copied.destinations | found.destinations):
            for number in range(PARTITIONS):
                copied = {key.name: key for key in self._copied.partition(destination, number)}
                yield _Partition(
                    destination, copied, found.partition(destination, number), alive_at
                )
                self._notes.share(f"looking for differences in the {side}", number / PARTITIONS)
        self._last_chunk_at = time.monotonic()  # Comparing is not a stall.

    def _fingerprints(
        self, reader: Reader, database: int, side: str
    ) -> Iterator[list[Fingerprint]]:
        fingerprinter = Fingerprinter(database)
        read = 0
        for chunk in self._chunks(reader, database):
            keys = list(fingerprinter.completed_by(chunk))
            yield keys
            read += len(keys)
            self._report(
                f"comparing: read {read:,} keys in database {database} of the {side}", chunk
            )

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
        part = chunk.rows[-1].part if chunk.rows else None
        if part and part.groups:
            count = part.groups_offset + len(part.groups)
            progress += f", and {count:,} groups, consumers and pending entries of a stream"
        elif part and not part.is_last:
            progress += f", and {part.end:,} of {part.length:,} elements of a {part.type}"
        self._notes.say(progress)


def _are_known_to_differ(digest: int | None, other: int | None) -> bool:
    return digest is not None and other is not None and digest != other
