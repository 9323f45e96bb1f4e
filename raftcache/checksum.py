"""The CRC-32 of the log, of snapshots and of digests.

zlib-ng is three to twelve times as fast as Python's zlib, because it uses the processor's
instructions for it. It is optional. Some of its builds have computed wrong checksums, with which a
node would take its intact data for damaged. So it is only used if it agrees with zlib on samples.
"""

import zlib
from collections.abc import Callable
from importlib import import_module
from typing import TYPE_CHECKING, Final

_SAMPLE_SIZES: Final = (*range(130), *(2**power + 21 for power in range(7, 19)))
"""zlib-ng selects its algorithm by the size of the data, and treats both ends separately."""
_OFFSETS_AND_SEEDS: Final = ((0, 0), (3, 0x9E3779B9))
"""Aligned data for a new checksum, and unaligned data that continues a checksum."""


def _agrees_with_zlib(candidate: Callable[..., int]) -> bool:
    pattern = bytes(range(5, 256))
    data = memoryview(pattern * (max(_SAMPLE_SIZES) // len(pattern) + 2))
    for size in _SAMPLE_SIZES:
        for offset, seed in _OFFSETS_AND_SEEDS:
            sample = data[offset : offset + size]
            if candidate(sample, seed) != zlib.crc32(sample, seed):
                return False
    return True


def _select_crc32() -> Callable[..., int]:
    try:
        faster: Callable[..., int] = import_module("zlib_ng.zlib_ng").crc32
    except ImportError:
        return zlib.crc32
    return faster if _agrees_with_zlib(faster) else zlib.crc32


if TYPE_CHECKING:
    from zlib import crc32
else:
    crc32 = _select_crc32()

__all__ = ["crc32"]
