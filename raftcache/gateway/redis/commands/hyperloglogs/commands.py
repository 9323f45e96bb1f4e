"""``PFADD``, ``PFCOUNT`` and ``PFMERGE``.

They run like scripts, so hashing and counting delay neither the gateway nor a node. The nodes see
only reads and writes of strings.
"""

from collections.abc import Iterator
from typing import Final

from raftcache.gateway.redis.commands.command import ALL_KEYS, ONE_KEY, READ, WRITE, computed
from raftcache.gateway.redis.commands.databases import Database
from raftcache.gateway.redis.commands.plans import Arguments, Execute, Plan, constant
from raftcache.gateway.redis.commands.strings import get, set_, setrange
from raftcache.gateway.redis.limits import ARGUMENT_OVERHEAD_BYTES, KIB
from raftcache.gateway.redis.resp.replies import OK, Reply

from .registers import estimate, union
from .values import HyperLogLog

_BYTES_PER_TIME_CHECK: Final = 256 * KIB


def pfadd(execute: Execute, database: Database, arguments: Arguments) -> Reply:
    """``PFADD key [element ...]``."""
    before = execute(get(database, arguments))
    counter = HyperLogLog(before)
    has_changed = counter.add(_with_time_checks(execute, arguments[2:]))
    if before is not None and not has_changed:
        return 0
    execute(_write_changes(database, arguments[1], before, counter))
    return 1


def pfcount(execute: Execute, database: Database, arguments: Arguments) -> Reply:
    """``PFCOUNT key [key ...]``. Unlike Redis, it does not write the count into the value."""
    if len(arguments) == 2:
        return HyperLogLog(execute(get(database, arguments))).count()
    sources = _existing(execute, database, arguments[1:])
    return estimate(union(source.registers() for source in sources))


def pfmerge(execute: Execute, database: Database, arguments: Arguments) -> Reply:
    """``PFMERGE destination [source ...]``."""
    counter = HyperLogLog(execute(get(database, arguments)))
    counter.merge(_existing(execute, database, arguments[2:]))
    execute(_write(database, arguments[1], counter.encode()))
    return OK


def _existing(execute: Execute, database: Database, names: Arguments) -> Iterator[HyperLogLog]:
    for name in dict.fromkeys(names):
        if (value := execute(get(database, [b"GET", name]))) is not None:
            yield HyperLogLog(value)


def _with_time_checks(execute: Execute, elements: Arguments) -> Iterator[bytes]:
    """Yield elements, and now and then execute an empty plan, at which a slow run is escalated."""
    size = 0
    for element in elements:
        size += len(element) + ARGUMENT_OVERHEAD_BYTES
        if size > _BYTES_PER_TIME_CHECK:
            execute(constant(OK))
            size = 0
        yield element


def _write(database: Database, name: bytes, value: bytes) -> Plan:
    return set_(database, [b"SET", name, value, b"KEEPTTL"])


def _write_changes(
    database: Database, name: bytes, before: bytes | None, counter: HyperLogLog
) -> Plan:
    """Return a plan that sends only the changed bytes, such as one register of a dense value."""
    after = counter.encode()
    if before is None or (changed := counter.changed_bytes(before, after)) is None:
        return _write(database, name, after)
    database.checked(after)
    return setrange(database, [b"SETRANGE", name, b"%d" % changed.start, after[changed]])


ROWS: Final = (
    computed("pfadd", -2, WRITE, *ONE_KEY, compute=pfadd),
    computed("pfcount", -2, READ, *ALL_KEYS, compute=pfcount),
    computed("pfmerge", -2, WRITE, *ALL_KEYS, compute=pfmerge),
)
