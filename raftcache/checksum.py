"""The CRC-32 of the log, of snapshots and of digests.

zlib-ng gives the same results as Python's zlib, three to twelve times as fast, because it uses the
processor's instructions for it. It belongs to the extra `cluster`, so a client may lack it.
"""

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from zlib import crc32
else:
    try:
        from zlib_ng.zlib_ng import crc32
    except ImportError:
        from zlib import crc32

__all__ = ["crc32"]
