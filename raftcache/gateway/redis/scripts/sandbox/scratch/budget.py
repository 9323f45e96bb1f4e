"""Limits the commands, keys, bytes and processor time of a transaction in a Lua process.

An optimistic run has low limits, so that little work is wasted when it is repeated in a large
transaction.
"""

from time import monotonic, thread_time
from typing import Final

from raftcache.gateway.redis.commands.effects import carried_bytes
from raftcache.gateway.redis.limits import (
    MIB,
    QUEUED_BYTES_MAX,
    SCRIPT_CALL_SECONDS,
    SCRIPT_CALLS_MAX,
    SCRIPT_DATA_BYTES_MAX,
    SCRIPT_TOTAL_CPU_SECONDS,
    TRANSACTION_BYTES_MAX,
    TRANSACTION_COMMANDS_MAX,
)
from raftcache.gateway.redis.scripts.messages import SMALL_CALLS, Mode
from raftcache.limits import TRANSACTION_KEYS_MAX

SMALL_KEYS: Final = 1_000
SMALL_ROUND_TRIPS: Final = 64
SMALL_BYTES: Final = 4 * MIB
"""The most data that an optimistic run may use, in addition to one value of the maximum size."""
SMALL_CPU_SECONDS: Final = 0.25
SCRIPT_REPEATED_CALL_SECONDS: Final = 0.000_05
"""The extra time for a repeated command that changes nothing, under a database lock."""
KEY_OVERHEAD_BYTES: Final = 256
"""The overhead per key in the scratch copy, even for a key that does not exist."""
_REMEMBERED_READS: Final = 100_000
_CLOCK_PERIOD_SECONDS: Final = 0.02
"""The processor time is read only this often, because that needs a system call."""


class FullError(Exception):
    """A transaction has exceeded a limit."""


class EscalationError(Exception):
    """The transaction must run again as a large transaction, or with more database locks."""


class Budget:
    """Tracks the running transaction. Methods may raise ``FullError`` or ``EscalationError``."""

    def __init__(self, mode: Mode, value_bytes: int) -> None:
        self.has_lock = mode is Mode.LOCKED
        self._is_small = mode is Mode.OPTIMISTIC
        self._is_read_only = mode is Mode.SNAPSHOT
        self._value_bytes = value_bytes
        self.reset()

    def reset(self) -> None:
        """Begin the next transaction."""
        self.has_written = False
        self._calls = self._round_trips = self._keys = self._data_bytes = 0
        self._writing_calls = self._written_bytes = self._carried_bytes = 0
        self._repeated_calls = 0
        self._read_hashes: set[int] = set()
        self._began = thread_time()
        self._next_clock_check = monotonic() + _CLOCK_PERIOD_SECONDS

    def count_calls(self, count: int = 1) -> None:
        """Count commands before they are executed."""
        self._calls += count
        if self._is_small and self._calls > SMALL_CALLS:
            raise EscalationError
        if self._calls > SCRIPT_CALLS_MAX:
            raise FullError(f"it calls more than {SCRIPT_CALLS_MAX} commands")
        if monotonic() > self._next_clock_check:
            self._next_clock_check = monotonic() + _CLOCK_PERIOD_SECONDS
            self.escalate_if_slow()
            self._check_total_time()

    def count_locked_read(self, arguments: list[bytes]) -> None:
        """Count a command that has changed nothing while the script holds a database lock.

        Repeats of the same command are counted, because they suggest an endless loop.
        """
        digest = hash(tuple(arguments))
        if digest in self._read_hashes:
            self._repeated_calls += 1
        elif len(self._read_hashes) < _REMEMBERED_READS:
            self._read_hashes.add(digest)

    def escalate_if_slow(self) -> None:
        """End an optimistic run that has used much processor time."""
        if self._is_small and thread_time() - self._began > SMALL_CPU_SECONDS:
            raise EscalationError

    def _check_total_time(self) -> None:
        earned = SCRIPT_CALL_SECONDS * (self._calls - self._repeated_calls)
        earned += SCRIPT_REPEATED_CALL_SECONDS * self._repeated_calls + self._data_bytes / MIB
        seconds = SCRIPT_TOTAL_CPU_SECONDS + max(earned, 0)
        if thread_time() - self._began > seconds:
            raise FullError(f"it and its commands use more than {seconds:.0f} s of processor time")

    def count_round_trip(self) -> None:
        """Count a read from the cluster."""
        self._round_trips += 1
        if self._is_small and self._round_trips > SMALL_ROUND_TRIPS:
            raise EscalationError

    def count_key(self, key: bytes) -> None:
        """Count a key that is new in the copy."""
        self._keys += 1
        if self._is_small and self._keys > SMALL_KEYS:
            raise EscalationError
        self.count_data(KEY_OVERHEAD_BYTES + len(key))

    def count_data(self, growth: int) -> None:
        """Count the bytes by which the copy has grown or shrunk."""
        self._data_bytes += growth
        if self._is_small and self._data_bytes > SMALL_BYTES + self._value_bytes:
            raise EscalationError
        if self._data_bytes > SCRIPT_DATA_BYTES_MAX:
            raise FullError(f"its keys have more than {SCRIPT_DATA_BYTES_MAX >> 20} MiB")

    def count_write(self, encoded_bytes: int, changed_keys: int) -> None:
        """Count a write command. ``changed_keys`` is the number of keys changed so far."""
        self.has_written = True
        self._writing_calls += 1
        self._written_bytes += encoded_bytes
        excess = self._written_bytes - self._value_bytes
        if self._is_read_only or (self._is_small and excess > SMALL_BYTES):
            raise EscalationError
        if self._writing_calls > TRANSACTION_COMMANDS_MAX:
            raise FullError(f"it has more than {TRANSACTION_COMMANDS_MAX} writes")
        if changed_keys > TRANSACTION_KEYS_MAX:
            raise FullError(f"it changes more than {TRANSACTION_KEYS_MAX} keys")
        if self._written_bytes > QUEUED_BYTES_MAX:
            raise FullError(f"its writes need more than {QUEUED_BYTES_MAX >> 20} MiB of memory")

    def count_arguments(self, arguments: list[bytes]) -> None:
        """Count a write's arguments towards the size limit that scripts share with ``MULTI``."""
        self._carried_bytes += carried_bytes(arguments)
        if self._carried_bytes > TRANSACTION_BYTES_MAX:
            raise FullError(f"it writes more than {TRANSACTION_BYTES_MAX >> 20} MiB")

    def require_lock(self) -> None:
        """Record a write that one request can't commit. Without a database lock, escalate."""
        self.has_written = True
        if not self.has_lock:
            raise EscalationError
