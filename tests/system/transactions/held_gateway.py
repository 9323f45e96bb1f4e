"""A gateway whose large transactions can be paused before any chunk.

For example, the second chunk waits while the file ``hold-2`` exists in the folder of the settings
file. The gateway creates ``held-2`` to show that it is waiting, and keeps renewing the transaction.
Each attempt to run a transaction leaves a file whose name begins with ``began-``.

While the file ``lose-commit`` exists, the gateway's sockets drop every reply to a commit. The
gateway creates ``lost-commit`` when it has dropped the reply to a successful commit.
"""

import asyncio
import itertools
import sys
from pathlib import Path

from raftcache.client.connections.asyncio.connection import AsyncConnection
from raftcache.client.requests import wire_format
from raftcache.common.system.parent_watch import ParentWatch
from raftcache.gateway.main import main
from raftcache.gateway.redis.chunking.large_transactions import LargeTransaction

CHUNKS = itertools.count(1)
COMMIT_IDS = set()


async def execute_chunk(transaction, *arguments, original=LargeTransaction._execute_chunk):
    folder, number = Path(sys.argv[1]).parent, next(CHUNKS)
    (folder / f"began-{transaction._fields['transaction']}").touch()
    while (folder / f"hold-{number}").exists():
        (folder / f"held-{number}").touch()
        await asyncio.sleep(0.02)
    return await original(transaction, *arguments)


def submit(connection, call, request_id, request, *arguments, original=AsyncConnection.submit):
    if b"\xa4step\xa6commit" in request:
        COMMIT_IDS.add((connection, request_id))
    original(connection, call, request_id, request, *arguments)


def take(connection, frame, original=AsyncConnection._take):
    folder, reply = Path(sys.argv[1]).parent, wire_format.decode_reply(frame)
    if (connection, reply["id"]) not in COMMIT_IDS or not (folder / "lose-commit").exists():
        original(connection, frame)
    elif reply["ok"]:
        (folder / "lost-commit").touch()


if __name__ == "__main__":
    LargeTransaction._execute_chunk = execute_chunk
    AsyncConnection.submit = submit
    AsyncConnection._take = take
    sys.exit(main(sys.argv[1:], ParentWatch()))
