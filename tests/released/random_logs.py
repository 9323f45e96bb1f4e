"""Draws the commands of a random log. It runs with the code of any release since 0.4.0.

Commands are built from their declared types, so a new command or action is covered by itself. Only
a field with a new name needs its values here. Most commands refer to what exists in the store.
"""

from functools import cache

from msgspec import inspect
from msgspec.structs import replace

from raftcache.store.collections import actions as a
from raftcache.store.collections.execute import check
from raftcache.store.collections.outcome import RefusedActionError
from raftcache.store.collections.streams import pack_id
from raftcache.store.model import commands as c

try:
    from raftcache.common.formats import job_keys
except ImportError:  # The place of the module in 0.4.0 and 0.5.0.
    from raftcache.common import job_keys

QUEUE = b"queue/q/"
HELD_KEYS = [b"redis/held/1", b"redis/held/2"]
OTHER_KEYS = [b"a", b"b", b"c~pinned", b"redis/1/a", b"redis/1/list", b"redis/channels/c"]
VALUES = [b"", b"1", b"-7", b"1.5", b"%d" % (2**63 - 1), b"x" * 90, b"y" * 700, b"z" * 5_000]
MEMBERS = [bytes([letter]) * length for letter in b"abcdefg" for length in (1, 150)]
ENTRY_IDS = [pack_id(time_ms, sequence) for time_ms in (0, 1, 1, 1, 2) for sequence in range(8)]
RANGES = [(b"redis/0/", b"redis/00"), (b"redis/0/a", b"redis/0/d"), (b"a", b"r"), (b"", b"\xff")]
NAMES = [b"g", b"g", b"g", b"h"]
BYTES = {
    "value": VALUES,
    "values": VALUES,
    "if_value": VALUES,
    "by": [b"0.25", b"-3", b"1e100"],
    "member": MEMBERS,
    "members": MEMBERS,
    "element": MEMBERS,
    "elements": MEMBERS,
    "pivot": MEMBERS,
    "low": MEMBERS + ENTRY_IDS,
    "high": MEMBERS + ENTRY_IDS,
    "start": [b""],
    "end": [b""],
    "digests": [b""],
    "hold": HELD_KEYS,
    "prefix": [QUEUE],
    "token": [b"worker"],
}
INTEGERS = {
    "ttl_ms": [1, 50, 1_000, 20_000],
    "unix_ms": [10**12, 10**12 + 500],
    "by": [1, -3, 2**63 - 1],
    "size_max": [100, 10_000],
    "size_bytes": [2_000, 100_000],
    "first": [0, 0, 1, -3],
    "last": [-1, -1, -2, 4],
    "rank": [0, 2, -1],
    "offset": [0, 0, 1, 300],
    "start": [0, 1],
    "tree": [0, 1],
    "time_ms": [1],
    "databases": [0, 0, 0, 1],
}
COUNTS = [1, 1, 2, 3, 6, 30]
"""The values of all other integers."""
WEIGHTS = {
    "Set": 20,
    "SetExpiring": 12,
    "Copy": 12,
    "CollectionWrite": 100,
    "CollectionRead": 50,
    "CollectionPop": 12,
    "Group": 24,
    "IdempotentCommand": 24,
    "TransactionBegin": 12,
    "TransactionChunk": 16,
    "DeleteRange": 1,
    "DeleteUnbound": 1,
    "Flush": 2,
    "Push": 16,
    "Put": 12,
    "PutScores": 12,
    "AddEntry": 24,
    "CreateGroup": 12,
    "Deliver": 16,
    "DestroyGroup": 1,
}
USUAL_WEIGHT = 4
DEPTH_MAX = 3

type_info = cache(inspect.type_info)


class RandomCommands:
    """Draws commands that a leader could propose next for this state machine."""

    def __init__(self, random, machine):
        self._random = random
        self._machine = machine
        self._keyspace = machine.keyspace
        self._weights = {}
        self._numbered = []
        self._last_seqs = {}
        self._depth = 0

    def entry(self):
        """Return the commands of the next entry."""
        is_locked = bool(self._keyspace.transactions.locked_databases)
        sources = {
            self._any_commands: 70,
            self._transaction_step: 70 if is_locked else 0,
            self._readers: 3,
            self._writer: 3,
            self._large_results: 10,
            self._edits: 25 if len(self._keyspace.transactions) > 3 else 4,
            self._similar_commands: 8,
            self._consumed_stream: 2,
            self._job: 8,
            self._messages: 10 if is_locked else 1,
            self._retry: 4,
            list: 4,
        }
        version = self._machine.command_version
        while True:
            [source] = self._random.choices(list(sources), sources.values())
            commands = source()
            if all(c.version_of(command) <= version for command in commands):
                return commands

    def upgrade(self, version):
        """Return the commands that raise the version, if possible while transactions are open."""
        has_transactions = self._machine.command_version >= c.TransactionBegin.since
        opened = self._readers()[:5] + self._writer() if has_transactions else []
        return [*opened, c.RaiseVersion(version)]

    # The kinds of entries

    def _any_commands(self):
        return [self._build(c.Command) for _ in range(self._random.choice([1, 1, 1, 3]))]

    def _transaction_step(self):
        kinds = [c.TransactionChunk] * 3 + [c.TransactionCommit, c.TransactionStep, c.EvictByPolicy]
        if self._machine.command_version >= 9:
            kinds.append(c.TransactionReservation)
        return [self._build(self._random.choice(kinds))]

    def _readers(self):
        return [c.TransactionBegin(number, (0,), True) for number in range(10, 19)]

    def _writer(self):
        ops = tuple(self._build(kind) for kind in (c.Set, c.Expire, c.CollectionWrite, c.Copy))
        return [c.TransactionBegin(1, (0, 1), False), c.TransactionChunk(1, ops)]

    def _large_results(self):
        key, element = b"redis/0/list", self._random.choice(MEMBERS)
        repeated = [
            c.CollectionRead(key, "list", a.Slice(a.Ranks())),
            c.CollectionRead(key, "list", a.Find(element, limit=None)),
            c.CollectionWrite(key, "list", a.Pop(6), False),
            replace(self._build(c.Set), prev=True),
            c.Range(b"redis/0/", b"redis/00", 3),
            self._build(c.CollectionWrite),
        ]
        push = c.CollectionWrite(key, "list", a.Push([element] * 6), False)
        group = c.Group((), (push, push, *[self._random.choice(repeated)] * 4))
        chunk = c.TransactionChunk(self._integer("number"), (group,))
        op = self._random.choice([group, c.Group((), (group,)), c.Batch(group.ops), chunk])
        numbered = c.IdempotentCommand(self._integer("session"), 0, 0, 0, op)
        return self._random.choice([[op], [self._with_next_number(numbered)] * 2])

    def _edits(self):
        """Open transactions must keep the old pages of edited, copied and renamed collections."""
        key = b"redis/0/" + self._random.choice(a.COLLECTION_TYPES).encode()
        push = a.Push(self._random.choices(MEMBERS, k=6))
        edits = [
            replace(self._build(c.Copy), key=key),
            c.CollectionWrite(b"redis/0/list", "list", push, False),
            self._build(c.CollectionWrite),
            self._build(c.Set),
        ]
        ops = tuple(self._random.sample(edits, 2))
        nested = c.Group((), (c.Group((), ops),))
        return self._random.choice([ops, [c.Txn((), ops, ())], [nested]])

    def _similar_commands(self):
        """The store has fast paths for runs of one command."""
        kind = self._random.choice([c.Set, c.SetExpiring, c.Incr, c.CollectionWrite, c.AnyEvict])
        commands = tuple(self._build(kind) for _ in range(6))
        if kind is c.AnyEvict:
            return commands
        return self._random.choice([commands, [c.Batch(commands)], [c.Group((), commands)]])

    def _consumed_stream(self):
        actions = [a.AddEntry(self._random.choice(VALUES), 1, at_least=True)] * 8
        if self._machine.command_version >= 9:
            actions += [a.CreateGroup(b"g", ENTRY_IDS[0]), a.Deliver(b"g", b"g", 3)]
            actions += [a.Deliver(b"g", b"g", 4, others=[b"h"]), self._build(a.Claim | a.AutoClaim)]
        return [c.CollectionWrite(b"redis/0/stream", "stream", each, False) for each in actions]

    def _job(self):
        job_id = self._random.randrange(6)
        data, state = (
            job_keys.job_key(QUEUE, part, job_id) for part in (job_keys.DATA, job_keys.JOBS)
        )
        due_ms = self._random.choice([0, self._machine.time_ms + 100])
        attempts = job_keys.encode_state(self._random.randrange(3), due_ms)
        added = [c.Set(data, b"job"), c.Set(state, attempts)]
        claims = [self._build(c.ClaimJob)] * 2
        return self._random.choice([added, added, [c.Delete(data)], claims])

    def _messages(self):
        channel = b"redis/channels/c"
        ops = (c.Set(channel, self._random.choice(VALUES)), c.Delete(channel)) * 3
        if self._keyspace.transactions:
            return [c.TransactionChunk(self._integer("number"), ops)]
        return [c.Group((), ops)]

    def _retry(self):
        return self._numbered[-self._random.randint(1, 4) :][:1]

    # Values by their types

    def _build(self, kind):
        return self._value(type_info(kind), "")

    def _value(self, info, name):  # noqa: C901 - one case for each type
        random = self._random
        match info:
            case inspect.UnionType():
                return self._value(self._alternative(info.types), name)
            case inspect.StructType() | inspect.DataclassType():
                return self._struct(info)
            case inspect.ListType() | inspect.VarTupleType():
                count = random.choice([0, 0, 1] if name == "compares" else [1, 1, 2, 3, 6])
                return tuple(self._value(info.item_type, name) for _ in range(count))
            case inspect.TupleType():
                return tuple(self._value(item, name) for item in info.item_types)
            case inspect.BytesType():
                return self._bytes(info, name)
            case inspect.IntType():
                return self._integer(name)
            case inspect.LiteralType():
                return random.choice(info.values)
            case inspect.BoolType():
                return random.random() < 0.5
            case inspect.FloatType():
                return random.choice([float("-inf"), -1.0, 0.0, 2.5, 7.0, float("inf")])
            case inspect.StrType():
                return random.choice(["too_large", "bad_request"])
            case inspect.NoneType():
                return None
        raise NotImplementedError(info)

    def _alternative(self, types):
        return self._random.choices(types, [self._weight(info) for info in types])[0]

    def _weight(self, info):
        """Each log prefers other commands, so that rare combinations are frequent in some log."""
        if not hasattr(info, "cls"):
            return USUAL_WEIGHT
        if getattr(info.cls, "since", 1) > self._machine.command_version:
            return 1e-9
        if info.cls in {c.Group, c.Batch} and self._depth >= DEPTH_MAX:
            return 0
        name = info.cls.__name__
        if name not in self._weights:
            factor = self._random.choice([0.3, 1, 1, 3])
            self._weights[name] = factor * WEIGHTS.get(name, USUAL_WEIGHT)
        return self._weights[name]

    def _bytes(self, info, name):
        random = self._random
        if info.max_length is not None:
            return random.choice(ENTRY_IDS if info.min_length else NAMES)
        if name not in {"key", "target", "others"}:
            return random.choice(BYTES[name])
        if random.random() < 0.08:
            return random.choice(OTHER_KEYS)
        return b"redis/0/" + random.choice([*"aaabbbccddeeff", *a.COLLECTION_TYPES]).encode()

    def _integer(self, name):
        random, keyspace = self._random, self._keyspace
        if name == "session":
            return random.choice(sorted(keyspace.sessions.ids())[-3:] or [1])
        if name == "number":
            writers = [n for n, each in keyspace.transactions.items() if not each.is_read_only]
            return random.choice([*writers * 20, *keyspace.transactions, 1])
        if name == "to" or name.endswith("_rev"):
            return max(0, keyspace.store_rev + 2 - random.choice(COUNTS))
        return random.choice(INTEGERS.get(name, COUNTS))

    def _struct(self, info):
        if info.cls is c.Compare:
            return self._compare()
        self._depth += 1
        fields = {
            field.name: self._value(field.type, field.name)
            for field in info.fields
            if field.required or self._random.random() < 0.25
        }
        self._depth -= 1
        if {"start", "end"} <= fields.keys() and "group" not in fields:
            fields["start"], fields["end"] = self._random.choice(RANGES)
        if record := self._machine.find(fields.get("key") or b""):
            for name in ("mod_rev", "if_mod_rev", "create_rev"):
                if name in fields and self._random.random() < 0.8:
                    fields[name] = getattr(record, name.removeprefix("if_"))
        return self._valid(info.cls(**fields)) or self._struct(info)

    def _compare(self):
        random, version = self._random, self._machine.command_version
        key = self._value(type_info(bytes), "key")
        fields = {"value": random.choice(VALUES), "exists": True, "key_version": 2}
        fields |= dict.fromkeys(["mod_rev", "create_rev"], self._integer("mod_rev"))
        newer = {5: {"deadline_ms": 0, "mark": 1}, 7: {"size": 90}, 9: {"consumer_group": b"g"}}
        for since, added in newer.items():
            fields |= added if since <= version else {}
        field = random.choice(list(fields))
        return c.Compare(key, field, self._build(c.CompareSign), fields[field])

    # The rules that a leader checks before it proposes a command

    def _valid(self, command):  # noqa: C901 - one case for each rule
        """Return the command with fields that fit each other, or None to draw another command."""
        machine = self._machine
        match command:
            case c.CollectionWrite() | c.CollectionRead():
                return self._on_collection(command)
            case c.CollectionReturn():
                return c.CollectionReturn(self._random.choice(HELD_KEYS))
            case c.IdempotentCommand() | c.IdempotentBatch():
                return self._with_next_number(command)
            case c.TransactionBegin():
                databases = tuple(sorted(set(command.databases)))
                return replace(command, number=self._random.randint(1, 6), databases=databases)
            case c.Txn():
                return command if all(map(_is_allowed_in_txn, command.parts())) else None
            case c.SetWithOptions(ttl_ms=None):
                return replace(command, sliding=False)
            case c.RaiseVersion():
                return c.RaiseVersion(machine.command_version)
            case c.CheckDigest():
                return c.CheckDigest(machine.last_applied, machine.digest())
            case a.Put() if self._random.random() < 0.5:
                return replace(command, values=self._random.choices(VALUES, k=len(command.members)))
            case a.PutScores():
                return replace(command, scores=[self._build(float) for _ in command.members])
        return command

    def _on_collection(self, command):
        random, action = self._random, command.action
        kinds = [kind for kind in a.COLLECTION_TYPES if _applies(kind, action)]
        if type(command) is c.CollectionPop:
            kinds, action = ["list", "zset"], replace(self._build(a.Pop), returns=True)
        elif type(command) is c.CollectionMove:
            moves = [(["list"], a.Pop()), (["set"], a.Remove([random.choice(MEMBERS)]))]
            kinds, action = random.choice(moves)
        if not kinds:
            return None
        kind = random.choice(kinds)
        if kind == "stream" and type(action) in {a.Remove, a.LookUp}:
            action = replace(action, members=random.sample(ENTRY_IDS, 3))
        key = b"redis/0/" + kind.encode() if random.random() < 0.9 else command.key
        return replace(command, key=key, collection_type=kind, action=action)

    def _with_next_number(self, command):
        seq = self._last_seqs.get(command.session, 0) + 1
        ack = max(0, seq - self._random.choice(COUNTS))
        if type(command) is c.IdempotentCommand:
            command = replace(command, seq=seq, ack=ack)
        else:
            command = replace(command, first_seq=seq, ack=ack, digests=bytes(8 * len(command.ops)))
        self._last_seqs[command.session] = seq + len(command.parts()) - 1
        self._numbered.append(command)
        return command


def _applies(collection_type, action):
    try:
        check(collection_type, action)
    except RefusedActionError:
        return False
    return True


def _is_allowed_in_txn(part):
    if type(part) is c.Compare:
        return part.field not in c.GROUP_FIELDS
    return type(part) not in {c.Mark, c.Flush} and getattr(part, "hold", None) is None
