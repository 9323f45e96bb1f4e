"""Makes a release store data of all kinds, and describes that data.

- ``state``: a cluster of three nodes after a failover, an `add` and a `remove`
- ``kept.snapshot``: what `snapshot save` wrote for it
- ``young``: a cluster that was stopped after its first writes, with its whole log
- ``export.jsonl`` and ``export.csv``: what `export` wrote for ``young``
- ``standalone``: the data folder of a node that was killed, its keys, and the tokens of a gateway

The first three have a large transaction that is still open.
"""

import contextlib
import hashlib
import json
import lzma
import tarfile
import tempfile
import threading
from collections.abc import Iterator
from pathlib import Path

import zmq

from orchestrator.hosting.processes.ports import reserve_ports
from raftcache.client import Client, Set
from raftcache.gateway.access.token_file import create_tokens
from tests.support.nodes import exchange
from tests.support.redis_gateway import RedisGateway
from tests.support.standalone_nodes import Hosts

from .situations import endpoints_here, succeed

SETTINGS = {"state": "cluster.yaml", "young": "young.yaml"}
ITEMS = {"state": "expected.json", "young": "young.json", "standalone": "standalone.json"}
EXPORTS = ["export.jsonl", "export.csv"]
BOUND = (b"bound", b"queue/mail/state/claims/")
"""The prefixes of the keys that belong to a session."""
JOBS = [b"failed", b"claimed", b"released", b"", b"\x00\xff"]
"""The jobs of the queue ``mail``. The last three are waiting."""
IN_3021_MS = 33_177_117_420_123
OFFSETS = [80, *(band * 100 + k for band in range(3) for k in range(1, 5))]
"""The ports of the clusters, from their base port."""
OPEN_TRANSACTION = 8
"""The number of the large transaction that is left open. It has staged ``STAGED``."""
STAGED = {b"redis/9/first": b"1", b"redis/9/second": b"2"}
_DECADES_S = 50 * 365 * 86_400
"""Times to live and delays run while a cluster is stopped, so also in a recorded folder."""
_YAML = {
    "state": """\
cluster: kept
nodes: 3
base_port: BASE
gateway: {http: 127.0.0.1:HTTP}
storage: {segment: 64KiB, snapshot_wal: 256KiB}
cache: {eviction: volatile-lru}
limits: {history: 9MiB}
""",
    "young": "cluster: young\nnodes: 3\nbase_port: BASE\nstorage: {segment: 64KiB}\n",
}
_COLLECTIONS = """\
SELECT 7; RPUSH {tag}-list {numbers}; LPUSH {tag}-list x; LSET {tag}-list 5 y; LREM {tag}-list 0 9
LINSERT {tag}-list AFTER 300 z; LTRIM {tag}-list 1 -2; BRPOP {tag}-list 0; LMPOP 1 {tag}-list LEFT
LMOVE {tag}-list {tag}-list LEFT RIGHT; HSET {tag}-hash {numbers}; HINCRBY {tag}-hash 0 5
HINCRBYFLOAT {tag}-hash 2 0.5; HDEL {tag}-hash 4; EXPIRE {tag}-hash 1576800000
SADD {tag}-set {numbers}; SPOP {tag}-set 3; ZADD {tag}-zset {numbers} inf last
ZINCRBY {tag}-zset 0.25 99; ZPOPMIN {tag}-zset; ZREMRANGEBYSCORE {tag}-zset 10 20
XADD {tag}-stream 1-1 a 1; XADD {tag}-stream 2-1 a 2; XADD {tag}-stream MAXLEN 2 * b 3
XDEL {tag}-stream 2-1; EVAL redis.call('sadd',KEYS[1],#redis.call('keys','*')..'k') 1 {tag}-set
PUBLISH news 1"""
_CONSUMER_GROUPS = """\
XGROUP CREATE {tag}-jobs workers 0; XGROUP CREATE {tag}-jobs audit 0; XGROUP CREATE {tag}-jobs old $
XGROUP DESTROY {tag}-jobs old; XGROUP CREATECONSUMER {tag}-jobs workers idle
XREADGROUP GROUP workers first COUNT 400 STREAMS {tag}-jobs >; XACK {tag}-jobs workers 1-1 7-1
XREADGROUP GROUP workers first COUNT 3 STREAMS {tag}-jobs 0; XCLAIM {tag}-jobs workers second 0 9-1
XDEL {tag}-jobs 21-1; XAUTOCLAIM {tag}-jobs workers third 0 20-1 COUNT 5
XREADGROUP GROUP workers gone COUNT 2 STREAMS {tag}-jobs >
XGROUP DELCONSUMER {tag}-jobs workers gone; XGROUP SETID {tag}-jobs audit 100-1
XREADGROUP GROUP audit reader COUNT 5 NOACK STREAMS {tag}-jobs >; XTRIM {tag}-jobs MINID 3
XGROUP CREATE {tag}-empty workers $ MKSTREAM; PFADD {tag}-visitors {numbers}"""
_COLLECTION_READS = [
    "LRANGE {tag}-list 0 -1",
    "HGETALL {tag}-hash",
    "SMEMBERS {tag}-set",
    "ZRANGE {tag}-zset 0 -1 WITHSCORES",
    "XRANGE {tag}-stream - +",
    "EVAL return(redis.call('ttl',KEYS[1])>0) 1 {tag}-hash",
    "LRANGE {tag}-backlog 0 -1",
    "MGET {tag}-0 {tag}-1 {tag}-10000 {tag}-refused",
    "XRANGE {tag}-jobs - +",
    "XPENDING {tag}-jobs workers",
    "XINFO GROUPS {tag}-jobs",
    "XINFO GROUPS {tag}-empty",
    "PFCOUNT {tag}-visitors",
]
_NOT_STORED = {"logs", "run"}


def describe_items(cache: Client) -> dict[str, dict]:
    """Return a digest and the revision of each value, and which keys expire."""
    items = [item for item in cache.items("") if not item.key.startswith(b"redis/7/")]
    return {
        "items": {
            item.key.hex(): [hashlib.sha256(item.value).hexdigest()[:16], item.mod_rev]
            for item in items
        },
        "expiring": [
            item.key.hex()
            for item in items
            if item.key.startswith(b"ttl/") and cache.get_record(item.key).ttl is not None
        ],
    }


def write_all_kinds(cache: Client, tag: str) -> None:
    """Write with each kind of command."""
    cache.batch([Set(f"{tag}/{number}", f"value {number}") for number in range(20)])
    cache.set(b"\x00\xff" + tag.encode(), bytes(range(256)))
    cache.set(f"{tag}/empty", b"")
    cache.set(f"{tag}/0", "changed", if_value="value 0")
    cache.delete(f"{tag}/1")
    cache.delete_range(start=f"{tag}/10", end=f"{tag}/15")
    cache.incr("counter", 7)
    cache.txn(then=[Set(f"{tag}/left", "1"), Set(f"{tag}/right", "2")])
    cache.set(f"ttl/{tag}/fixed", "1", ttl=_DECADES_S)
    cache.set(f"ttl/{tag}/sliding", "2", ttl=_DECADES_S, sliding=True)
    cache.incr(f"ttl/{tag}/counter", ttl=_DECADES_S)
    cache.set(f"ttl/{tag}/later", "3")
    cache.expire(f"ttl/{tag}/later", _DECADES_S)
    cache.set(f"ttl/{tag}/never", "4", ttl=_DECADES_S)
    cache.expire(f"ttl/{tag}/never", None)


def _write_version_5(cache: Client, tag: str) -> None:
    """Write with each command of version 5. Some of them are sent only by the Redis gateway."""
    cache.set(f"ttl/{tag}/fixed", "kept", keep_ttl=True)
    cache.append(f"{tag}/2", ', "appended"\r\n')
    cache.incr_float(f"{tag}/float", 0.1)
    cache.copy(f"ttl/{tag}/fixed", f"ttl/{tag}/copy")
    cache.set(f"{tag}/formula", "=1+1")
    commands = [
        *("SELECT 2", "SET flushed 1", "FLUSHDB", "SELECT 15", f"SET {tag} v PXAT {IN_3021_MS}"),
        *("SELECT 0", f"SETRANGE {tag} 2 x", "SET old 1", f"RENAME old {tag}-new", "WATCH n"),
        *("MULTI", "INCR n", "STRLEN n", "EXEC", "EVAL redis.call('incr','n') 0"),
    ]
    _send_to_gateway(commands)


def _send_to_gateway(commands: list[str]) -> None:
    with RedisGateway(endpoints_here()) as gateway, gateway.wire() as wire:
        replies = wire.ask_all([command.split() for command in commands])
    assert not any(reply.startswith(b"-") for reply in replies), replies


def _write_version_6(cache: Client, tag: str) -> None:
    """Write with each command of version 6. The jobs are claimed with ``claim_job``."""
    cache.set(f"{tag}/long".ljust(2_304, "k"), "a key of the greatest length")
    reports = cache.queue(f"reports-{tag}", max_attempts=1)
    reports.put_many(["done", "failed"])
    reports.put("delayed", delay=_DECADES_S)
    reports.get().ack()
    with contextlib.suppress(OSError), reports.get():
        raise OSError("no printer")


def _write_version_7(tag: str) -> None:
    """Write with each command of version 7, and leave a collection of each type in database 7."""
    _send_to_gateway(_commands(_COLLECTIONS, tag))


def _commands(template: str, tag: str) -> list[str]:
    numbers = " ".join(map(str, range(600)))
    return template.format(tag=tag, numbers=numbers).replace("\n", ";").split(";")


def _write_version_8(tag: str) -> None:
    """Commit large transactions in database 7, one of them in bulk, and exceed a group's limit."""
    _send_to_gateway(
        [
            "SELECT 7",
            f"RPUSH {tag}-pushed {' '.join(map(str, range(12_000)))}",
            *("MULTI", *(f"SET {tag}-{number} {number}" for number in range(10_001))),
            *(f"RENAME {tag}-pushed {tag}-backlog", f"LPOP {tag}-backlog 5", "EXEC"),
            f"DEL {' '.join(f'{tag}-{number}' for number in range(1, 10_000))}",
        ]
    )
    with RedisGateway(endpoints_here()) as gateway, gateway.wire() as wire:
        too_long = ["APPEND", f"{tag}-0", "x" * 2**20]
        commands = [["SELECT", 7], ["MULTI"], ["SET", f"{tag}-refused", 1], too_long, ["EXEC"]]
        assert wire.ask_all(commands)[-1].startswith(b"-")


def _write_version_9(tag: str) -> None:
    """Leave streams with consumer groups and pending entries, and a HyperLogLog, in database 7."""
    entries = [f"XADD {tag}-jobs {number}-1 job {number}" for number in range(1, 501)]
    _send_to_gateway(["SELECT 7", *entries, *_commands(_CONSUMER_GROUPS, tag)])


def _write_version_10() -> None:
    """Store the flags of notifications, and a key that has expired before its write is applied."""
    _send_to_gateway(["CONFIG SET notify-keyspace-events Ex", "SET overdue 1 PXAT 1"])


@contextlib.contextmanager
def _open_transaction() -> Iterator[None]:
    """Abort a large transaction, and keep another transaction open until the block ends."""
    with zmq.Context() as context, context.socket(zmq.DEALER) as dealer:
        dealer.setsockopt(zmq.LINGER, 0)
        dealer.connect(endpoints_here()[0])

        def step(name: str, number: int, **fields: object) -> None:
            reply = exchange(
                dealer, op="redis_transaction", step=name, transaction=number, **fields
            )
            assert reply["succeeded"], reply

        def renew() -> None:
            while not ended.wait(0.5):
                step("renew", OPEN_TRANSACTION)

        writes = [{"op": "set", "key": key, "value": value} for key, value in STAGED.items()]
        step("begin", 1, databases=[9])
        step("execute", 1, do=writes)
        step("abort", 1)
        step("begin", OPEN_TRANSACTION, databases=[9])
        step("execute", OPEN_TRANSACTION, do=writes)
        ended = threading.Event()
        renewals = threading.Thread(target=renew)
        renewals.start()
        try:
            yield
        finally:
            ended.set()
            renewals.join()


def describe_collections(endpoints: list[str]) -> dict[str, str]:
    """Return a digest of the elements of each collection in database 7, and of its deadline."""
    with RedisGateway(endpoints) as gateway, gateway.wire() as wire:
        wire.ask("SELECT", 7)
        commands = [read.format(tag=tag) for tag in "ab" for read in _COLLECTION_READS]
        replies = wire.ask_all([command.split() for command in commands])
    digests = [hashlib.sha256(reply).hexdigest()[:16] for reply in replies]
    return dict(zip(commands, digests, strict=True))


def _write_queue(cache: Client) -> None:
    mail = cache.queue("mail", max_attempts=2)
    mail.put_many([b"done", *JOBS])
    mail.get().ack()
    for _ in range(2):
        mail.get().release()
    mail.get()
    mail.get().release()


def record_data(target: Path) -> None:
    """Write all files with data to the folder of a release."""
    for name, fill in (("state", _fill_state), ("young", _fill_young)):
        with (
            tempfile.TemporaryDirectory() as folder,
            contextlib.chdir(folder),
            contextlib.closing(reserve_ports("127.0.0.1", OFFSETS, start=id(folder))) as ports,
        ):
            text = (
                _YAML[name].replace("BASE", str(ports.base)).replace("HTTP", str(ports.base + 80))
            )
            Path("cluster.yaml").write_text(text)
            (target / SETTINGS[name]).write_text(text)
            with contextlib.ExitStack() as clients:
                try:
                    succeed("up")
                    cache = clients.enter_context(Client.local(folder, session_ttl=3600))
                    fill(cache, target)
                    with _open_transaction():
                        if name == "state":
                            cache.incr("counter")  # so that no earlier snapshot is saved
                            _keep_output("snapshot save", "kept.snapshot", target)
                        collections = describe_collections(endpoints_here())
                        _write_items(cache, target / ITEMS[name], collections=collections)
                finally:
                    succeed("down")  # before the client ends its session
            _replace_own_path(Path(".cluster/cluster.json"))
            _pack(Path(".cluster"), name, target)
    with tempfile.TemporaryDirectory() as folder, contextlib.chdir(folder):
        _record_standalone(Path(folder), target)


def _write_snapshots(cache: Client) -> None:
    """Write enough for several snapshots."""
    for number in range(10):
        cache.set("large", bytes([number]) * 60_000)


def _fill_young(cache: Client, target: Path) -> None:
    _write_first(cache)
    _keep_output("export", "export.csv", target)  # CSV can't hold collections.
    _write_version_7("a")
    _write_version_8("a")
    _write_version_9("a")
    _keep_output("export", "export.jsonl", target)


def _write_first(cache: Client) -> None:
    write_all_kinds(cache, "a")
    _write_version_5(cache, "a")
    _write_version_6(cache, "a")
    _write_queue(cache)
    cache.set("bound", "1", bind=True)


def _fill_state(cache: Client, _target: Path) -> None:
    _write_first(cache)
    _write_version_7("a")
    _write_version_8("a")
    _write_version_9("a")
    _write_snapshots(cache)
    succeed("kill leader", "start", "add", "remove n1", "wait")
    _write_snapshots(cache)
    write_all_kinds(cache, "b")
    _write_version_5(cache, "b")
    _write_version_6(cache, "b")
    _write_version_7("b")
    _write_version_8("b")
    _write_version_9("b")
    _write_version_10()


def _keep_output(command: str, name: str, target: Path) -> None:
    succeed(f"{command} {name}")
    (target / f"{name}.xz").write_bytes(lzma.compress(Path(name).read_bytes()))


def _record_standalone(folder: Path, target: Path) -> None:
    packed = folder / "standalone"
    keys = packed / "keys"
    packed.mkdir()
    succeed(
        f"credentials create {keys} --nodes n1",
        f"credentials add {keys} web --role write",
        f"credentials add {keys} dashboard --role read",
        f"credentials replace {keys} web",
    )
    create_tokens(packed / "tokens")
    [host] = Hosts(folder).add(1)
    small = ("--storage-segment", "64KiB", "--storage-snapshot-wal", "256KiB")
    host.start("--name", "n1", "--keys", str(keys), *small)
    with Client(host.endpoint, key=keys / "client-admin.json", timeout=30) as cache:
        try:
            write_all_kinds(cache, "a")
            _write_snapshots(cache)
            write_all_kinds(cache, "b")
            _write_items(cache, target / ITEMS["standalone"])
        finally:
            host.kill()
    host.data.rename(packed / "data")
    _pack(packed, "standalone", target)


def _write_items(cache: Client, path: Path, **more: dict) -> None:
    path.write_text(json.dumps(describe_items(cache) | more) + "\n")


def _replace_own_path(cluster_json: Path) -> None:
    """Make a state folder look as if it had been moved here from another host."""
    state = json.loads(cluster_json.read_text()) | {"folder": "/recorded/.cluster"}
    cluster_json.write_text(json.dumps(state, indent=2) + "\n")


def _pack(folder: Path, name: str, target: Path) -> None:
    """Pack a folder without its owner, and without files that have paths of this host."""

    def stored(member: tarfile.TarInfo) -> tarfile.TarInfo | None:
        if _NOT_STORED & {*Path(member.name).parts}:
            return None
        member.uid = member.gid = member.mtime = 0
        member.uname = member.gname = ""
        return member

    with tarfile.open(target / f"{name}.tar.xz", "w:xz") as archive:
        archive.add(folder, name, filter=stored)
