"""A gateway whose large transactions wait before a chunk, while a file exists for its number.

The file ``hold-2`` beside the settings holds the second chunk. The gateway creates ``held-2`` then,
and keeps renewing the transaction.
"""

import asyncio
import itertools
import sys
from pathlib import Path

from raftcache.common.parent_watch import ParentWatch
from raftcache.gateway.main import main
from raftcache.gateway.redis.chunking.large_transactions import LargeTransaction

CHUNKS = itertools.count(1)


async def execute_chunk(transaction, *arguments, original=LargeTransaction._execute_chunk):
    folder, number = Path(sys.argv[1]).parent, next(CHUNKS)
    while (folder / f"hold-{number}").exists():
        (folder / f"held-{number}").touch()
        await asyncio.sleep(0.02)
    return await original(transaction, *arguments)


if __name__ == "__main__":
    LargeTransaction._execute_chunk = execute_chunk
    sys.exit(main(sys.argv[1:], ParentWatch()))
