"""The string of a HyperLogLog: a header with a cached count, followed by the registers."""

import struct
from collections.abc import Iterable
from functools import lru_cache
from itertools import compress
from typing import Final

from raftcache.gateway.redis.resp.replies import ReplyError

from .encodings import DENSE_BYTES, Dense, Sparse
from .registers import estimate, index_and_rank, union

_HEADER: Final = struct.Struct("<4sB3sQ")
"""The magic bytes, the encoding, three unused bytes, and the cached count."""
_MAGIC: Final = b"HYLL"
_DENSE: Final = 0
_SPARSE: Final = 1
_OUTDATED: Final = 1 << 63
"""The bit that marks the cached count as outdated."""
_EMPTY: Final = _HEADER.pack(_MAGIC, _SPARSE, b"", 0) + Sparse.empty().encode()
_OTHER_STRING: Final = "WRONGTYPE Key is not a valid HyperLogLog string value."


class HyperLogLog:
    """A decoded value. Any method raises ``ReplyError`` if it finds that the value is invalid."""

    _cached_count: int
    _body: Dense | Sparse

    def __init__(self, value: bytes | None) -> None:
        """Decode the value of a key. A key that does not exist is an empty HyperLogLog."""
        value = _EMPTY if value is None else value
        if len(value) < _HEADER.size or not value.startswith(_MAGIC):
            raise ReplyError(_OTHER_STRING)
        _, encoding, self._unused, self._cached_count = _HEADER.unpack_from(value)
        data = value[_HEADER.size :]
        if encoding == _SPARSE:
            self._body = Sparse(data)
        elif encoding == _DENSE and len(data) == DENSE_BYTES:
            self._body = Dense(data)
        else:
            raise ReplyError(_OTHER_STRING)

    @property
    def is_dense(self) -> bool:
        """Whether the value has the dense encoding."""
        return isinstance(self._body, Dense)

    def encode(self) -> bytes:
        """Return the string to store after a change, which outdates the cached count."""
        encoding = _DENSE if self.is_dense else _SPARSE
        header = _HEADER.pack(_MAGIC, encoding, self._unused, self._cached_count | _OUTDATED)
        return header + self._body.encode()

    def changed_bytes(self, before: bytes, after: bytes) -> slice | None:
        """Return the part of the string that :meth:`add` has changed, or None for all of it."""
        if len(after) < len(before) or after[: _HEADER.size] != before[: _HEADER.size]:
            return None
        changed = self._body.changed
        return slice(_HEADER.size + changed.start, _HEADER.size + changed.stop)

    def registers(self) -> bytes:
        """Return one byte for each register."""
        return self._body.registers()

    def count(self) -> int:
        """Return the estimated number of distinct elements."""
        return _estimate_of(self.encode()) if self._cached_count & _OUTDATED else self._cached_count

    def add(self, elements: Iterable[bytes]) -> bool:
        """Add elements, and return whether a register has changed."""
        return self._raise_registers(map(index_and_rank, elements))

    def merge(self, sources: Iterable["HyperLogLog"]) -> None:
        """Add the elements of other values. The result is dense if any source is dense."""
        registers, is_dense = self.registers(), self.is_dense
        for source in sources:
            registers = union([registers, source.registers()])
            is_dense = is_dense or source.is_dense
        self._cached_count |= _OUTDATED
        if is_dense:
            self._body = Dense.from_registers(registers)
        else:
            self._raise_registers(compress(enumerate(registers), registers))

    def _raise_registers(self, ranks: Iterable[tuple[int, int]]) -> bool:
        has_changed = False
        for index, rank in ranks:
            if rank > self._body.rank_at(index):
                self._body = self._body.put(index, rank)
                self._cached_count |= _OUTDATED
                has_changed = True
        return has_changed


@lru_cache(maxsize=128)
def _estimate_of(value: bytes) -> int:
    """Count a value. Redis caches the count in the value itself, which would take a commit here."""
    return estimate(HyperLogLog(value).registers())
