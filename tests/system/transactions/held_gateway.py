"""A gateway whose large transactions can be paused before any chunk.

For example, the second chunk waits while the file ``hold-2`` exists in the folder of the settings
file. The gateway creates ``held-2`` to show that it is waiting, and keeps renewing the transaction.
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
