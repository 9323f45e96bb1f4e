"""A member of PySyncObj: ``syncobj_process.py PORT OTHER OTHER``. The loads come on its input."""

import sys
import threading
import time
from itertools import count
from typing import Any

import msgspec
from pysyncobj import SyncObj, SyncObjConf
from pysyncobj.batteries import ReplDict

from benchmarks.peers.work import VALUE, Meter, Work, key, say


def drive(table: Any, work: Work) -> None:
    """Keep the calls of all callers in flight. Callbacks run in a thread of PySyncObj."""
    meter = Meter(work)
    done = threading.Event()
    numbers = count()

    def send() -> None:
        sent = time.perf_counter()
        table.set(key(next(numbers)), VALUE, callback=lambda *_: on_reply(sent))

    def on_reply(sent: float) -> None:
        if meter.note(sent, time.perf_counter()):
            send()
        else:
            done.set()

    for _ in range(work.callers):
        send()
    done.wait()
    say(msgspec.json.encode(meter.sample()).decode())


def main(own: str, *others: str) -> None:
    """Serve until the input ends."""
    table: Any = ReplDict()
    address = f"127.0.0.1:{own}"
    member = SyncObj(
        address,
        [f"127.0.0.1:{other}" for other in others],
        consumers=[table],
        conf=SyncObjConf(appendEntriesUseBatch=False),
    )
    while member._getLeader() is None or not member.isReady():  # noqa: SLF001 - it has no other way
        time.sleep(0.05)
    say("leader" if str(member._getLeader()) == address else "follower")  # noqa: SLF001 - likewise
    for line in sys.stdin:
        drive(table, msgspec.json.decode(line, type=Work))


if __name__ == "__main__":
    main(*sys.argv[1:])
