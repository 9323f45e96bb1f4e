"""What commands and scripts store and reply when their requests fail, are late or are cut short."""

import asyncio
from contextlib import AsyncExitStack

import msgspec
import pytest

from raftcache import errors
from raftcache.gateway.redis.backend import LARGE_READS_MAX, Backend
from raftcache.gateway.redis.commands.databases import Database, Shared
from raftcache.gateway.redis.commands.table import command_of
from raftcache.gateway.redis.connections.pipeline import Pipeline
from raftcache.gateway.redis.replies import ReplyError
from raftcache.gateway.redis.scripts import commits, scratch
from raftcache.limits import GROUP_OPS_MAX
from raftcache.protocol.replies import result_fields
from raftcache.protocol.requests import decode_request
from raftcache.settings import Limits
from raftcache.store.commands import COMMAND_VERSION, RaiseVersion, encode_commands
from raftcache.store.machine import StateMachine

SHARED = Shared(value_bytes=100)
SECONDS = 600
TOO_LARGE = {"ok": False, "error": "too_large", "applied": "no", "message": "no room"}


def empty_store():
    """Return a function that executes a request in a new state machine."""
    machine = StateMachine()
    machine.apply(1, encode_commands([RaiseVersion(COMMAND_VERSION)], 1))

    def execute(operation):
        request = decode_request(msgspec.msgpack.encode(operation), Limits())
        if request.query is not None:
            return result_fields(machine.read(request.query))
        entry = encode_commands([request.command], 1)
        return result_fields(machine.apply(machine.last_applied + 1, entry)[0])

    return execute


class Cluster(Backend):
    """A backend in front of a state machine. ``before`` may raise, wait or return results."""

    def __init__(self, before=None):
        super().__init__(None, SECONDS, SHARED.value_bytes)
        self.before, self.store = before, empty_store()
        self.transactions = commits.Transactions(self, SHARED)

    async def request(self, _op, fields, *, writes, **_options):
        if "hold_ms" in fields:
            return {}
        operations = fields.get("ops") or fields["do"]
        if self.before and (results := await self.before(operations, writes)):
            return {"results": results}
        return self.store({"op": "group", "do": operations})

    def names(self):
        return plan("KEYS *").answer([self.store(plan("KEYS *").operations[0])])

    async def script(self, *commands):
        steps = [lambda copy, text=text: copy.run(plan(text)) for text in commands]
        try:
            return await self.transactions.execute(steps, frozenset([b"redis/0/lock"]), [])
        except ReplyError as error:
            return error.text

    async def shared(self, *commands):
        """Run a command with the others as its followers; return the replies that there are."""
        steps = [(lambda copy, text=text: copy.run(plan(text)), []) for text in commands]
        return [getattr(one, "text", one) for one in await self.transactions.execute_some(steps)]

    async def pipeline(self, *commands):
        replies, resumed = [], asyncio.Queue()
        pipeline = Pipeline(self, None, replies.extend, lambda: resumed.put_nowait(None))
        pipeline.steps.extend(map(plan, commands))
        while pipeline.steps:
            pipeline.run()
            await resumed.get()
        return [getattr(reply, "text", reply) for reply in replies]


def plan(text):
    arguments = text.encode().split()
    return command_of(arguments, may_write=True).plan(Database(0, SHARED), arguments)


def run(work, before=None):
    """Return the result of ``work`` with a new cluster, and the names that are stored then."""

    async def main():
        cluster = Cluster(before)
        return await work(cluster), cluster.names()

    return asyncio.run(main())


async def hang(_operations):
    loop = asyncio.get_running_loop()
    loop.time = lambda time=loop.time: time() + SECONDS
    await asyncio.Event().wait()


async def crash(_operations):
    raise ZeroDivisionError


async def refuse(operations):
    return [TOO_LARGE] * len(operations)


@pytest.mark.parametrize(
    ("trouble", "in_commit", "code"),
    [
        *((trouble, True, b"UNCERTAIN ") for trouble in (hang, crash)),
        (hang, False, b"UNAVAILABLE "),
        (crash, False, b"ERR nothing was changed, because of an internal error"),
        *((refuse, in_commit, b"ERR ") for in_commit in (True, False)),
    ],
)
def test_a_script_is_uncertain_only_if_its_commit_has_no_answer(trouble, in_commit, code):
    async def before(operations, writes):
        is_read_of_b = not writes and operations[0]["key"].endswith(b"/b")
        return await trouble(operations) if (writes if in_commit else is_read_of_b) else None

    reply, names = run(lambda cluster: cluster.script("SET a 1", "GET b"), before)

    assert (reply[: len(code)], names) == (code, [])


@pytest.mark.parametrize(
    ("error", "code"),
    [(errors.OverQuota, b"OOM "), (errors.TooLarge, b"ERR "), (None, b"ERR nothing was changed")],
)
def test_a_script_that_fails_stores_nothing_and_others_run_at_most_once(error, code, monkeypatch):
    monkeypatch.setattr(commits, "GROUP_SECONDS", SECONDS)

    async def before(operations, writes):
        if writes and b"'bad'" in repr(operations).encode():
            raise error("refused")

    async def work(cluster):
        bad = "SET b bad" if error else "GET"  # A step that raises is an error in the gateway.
        scripts = [["INCR n"], ["SET a 1", bad], ["INCR n"]]
        return await asyncio.gather(*(cluster.script(*one) for one in scripts))

    (first, failed, last), names = run(work, before)

    assert failed.startswith(code)
    assert (first, last, names) == ([1], [2], [b"n"])


@pytest.mark.parametrize("trouble", [hang, crash])
def test_all_writes_of_an_unconfirmed_commit_are_uncertain_and_not_repeated(trouble):
    async def before(operations, writes):
        return await trouble(operations) if writes else None

    replies, _ = run(lambda cluster: cluster.shared("INCR a", "GET a", "INCR b"), before)

    assert [reply.startswith(b"UNCERTAIN") for reply in replies] == [True, False, True]


@pytest.mark.parametrize("error", [errors.OverQuota, errors.TooLarge, errors.Unsupported])
def test_a_follower_that_is_refused_is_left_to_its_connection(error):
    async def before(operations, writes):
        if writes and "'bad'" in repr(operations):
            raise error("refused")

    replies, names = run(lambda cluster: cluster.shared("INCR a", "SET b bad", "INCR c"), before)

    assert (replies, names) == ([1], [b"a"])


def test_a_long_key_that_an_earlier_release_refuses_does_not_fail_the_others_of_its_commit():
    async def before(operations, writes):
        checks = operations[0]["do"][0]["compare"] if writes else []
        if any(len(check["key"]) > 1_024 for check in checks):
            return [{"ok": True, "succeeded": True, "results": [TOO_LARGE]}]
        return None

    commands = "INCR a", f"SET {'k' * 1_100} 1", "INCR b"

    assert run(lambda cluster: cluster.shared(*commands), before) == ([1], [b"a"])


def test_a_slow_follower_does_not_use_up_the_time_of_the_first():
    async def work(cluster):
        async def slow(_copy):
            loop = asyncio.get_running_loop()
            loop.time = lambda time=loop.time: time() + 0.6 * SECONDS
            await asyncio.Event().wait()

        first = (lambda copy: copy.run(plan("INCR a")), [])
        return await cluster.transactions.execute_some([first, (slow, [])])

    assert run(work) == ([1], [b"a"])


@pytest.mark.parametrize(
    ("limit", "value"), [("KEYS_MAX", 3), ("GROUP_OPS_MAX", 3), ("BYTES_MAX", 1_200)]
)
def test_scripts_that_share_a_commit_do_not_share_the_limits(monkeypatch, limit, value):
    monkeypatch.setattr(scratch, limit, value)
    monkeypatch.setattr(commits, "GROUP_SECONDS", SECONDS)

    async def work(cluster):
        scripts = [[f"SET {key} {'v' * 50}" for key in keys] for keys in ("abc", "def", "ghi")]
        too_large = [f"SET {key} {'v' * 50}" for key in range(9)]
        return await asyncio.gather(*(cluster.script(*one) for one in [*scripts, too_large]))

    (*valid, refused), _ = run(work)

    assert valid == [[b"OK"] * 3] * 3
    assert any(b"divide the work" in getattr(reply, "text", b"") for reply in refused)


@pytest.mark.parametrize(
    ("command", "change", "reply", "attempts"),
    [
        ("SET a 2", "SET a 3", b"OK", 1),
        ("SET a 2", "DEL a", b"OK", 1),
        ("DEL a", "SET a 3", 1, 1),
        ("DEL a", "DEL a", 0, 2),
        ("DEL b", "SET b 3", 1, 2),
        ("SET a 2 KEEPTTL", "EXPIRE a 999", b"OK", 2),
        ("SET a 2 XX", "DEL a", None, 2),
        ("GETDEL a", "SET a 3", b"3", 2),
        ("GETSET a 2", "SET a 3", b"3", 2),
    ],
)
def test_a_commit_checks_only_what_the_script_has_learned(command, change, reply, attempts):
    runs = []

    async def work(cluster):
        async def step(copy):
            runs.append(await copy.run(plan(command)))
            if len(runs) == 1:
                await cluster.pipeline(change)
            await copy.run(plan("SET done 1"))
            return runs[-1]

        await cluster.pipeline("SET a 1")
        return await cluster.transactions.execute([step], frozenset(), [])

    assert (run(work)[0], len(runs)) == ([reply], attempts)


@pytest.mark.parametrize(
    ("commands", "values", "write_count"),
    [
        (["INCR a", "INCR b", "INCRBY a 5", "DECR a"], [b"5", b"1"], 2),
        (["INCR a", "COPY a b", "INCR a", "INCR b"], [b"2", b"2"], 4),
        (["INCR b", "INCR a", "RENAME a b", "INCR b"], [None, b"2"], 4),
        (["INCR a", "APPEND a 0", "INCR a"], [b"11", None], 3),
        ([f"SET a {-(2**62)}", *[f"INCRBY a {2**62}"] * 2], [b"%d" % 2**62, None], 3),
    ],
)
def test_increments_of_a_key_are_committed_as_one(commands, values, write_count):
    counts = []

    async def before(operations, writes):
        counts.extend([len(operations[0]["do"][0]["do"])] if writes else [])

    async def work(cluster):
        await cluster.script(*commands)
        return await cluster.script("GET a", "GET b")

    assert (run(work, before)[0], counts) == (values, [write_count])


def test_a_script_counts_the_keys_that_it_has_overwritten_once():
    async def work(cluster):
        await cluster.pipeline("MSET a 1 b 1")
        return await cluster.script("MSET a 2 c 2", "DBSIZE", "DEL b c", "DBSIZE", "GET b", "GET a")

    assert run(work) == ([b"OK", 3, 2, 1, None, b"2"], [b"a"])


def test_a_transaction_whose_replies_are_too_large_stores_nothing(monkeypatch):
    monkeypatch.setattr(commits, "BYTES_MAX", len(b"+OK\r\n"))

    assert run(lambda cluster: cluster.script("SET a 1", "GET a")) == ([b"OK", b"1"], [b"a"])
    reply, names = run(lambda cluster: cluster.script("SET a 1", "GET a", "GET a"))
    assert (b"the replies have more than" in reply, names) == (True, [])


def test_a_command_that_a_node_would_refuse_fails_alone_in_a_script():
    too_many = "MSET" + " a 1" * (GROUP_OPS_MAX + 1)

    (refused, stored), names = run(lambda cluster: cluster.script(too_many, "SET b 1"))

    assert (refused.text[:4], stored, names) == (b"ERR ", b"OK", [b"b"])


def test_a_scan_in_a_script_continues_behind_a_page_that_the_script_has_deleted():
    async def work(cluster):
        await cluster.pipeline("MSET a 1 b 1 c 1")
        return await cluster.script("DEL a b", "SCAN 0 COUNT 2")

    assert run(work) == ([2, [b"0", [b"c"]]], [b"c"])


def test_reads_of_a_pipeline_that_had_no_room_in_the_reply_are_repeated():
    async def before(operations, _writes):
        first = {"ok": True, "found": True, "value": operations[0]["key"][-1:]}
        return [first, *await refuse(operations[1:])]

    replies, _ = run(lambda cluster: cluster.pipeline("GET a", "GET b", "GET c"), before)

    assert replies == [b"a", b"b", b"c"]


@pytest.mark.parametrize(
    ("results", "start"),
    [
        ([{"ok": True}, TOO_LARGE], b"UNCERTAIN the write was applied"),
        ([TOO_LARGE, TOO_LARGE], b"ERR "),
        ([{}, {}], b"ERR an error in the gateway: see its log; a write may have taken effect"),
    ],
)
def test_a_command_that_fails_says_whether_a_part_was_applied(results, start):
    async def before(*_):
        return [*results, {"ok": True, "value": 1}]

    (failed, count), _ = run(lambda cluster: cluster.pipeline("MSET a 1 b 1", "INCR n"), before)

    assert (failed[: len(start)], count) == (start, 1)


def test_commands_are_not_sent_after_their_deadline_or_after_an_outage_while_they_wait():
    async def work(cluster):
        async with AsyncExitStack() as others:
            for _ in range(LARGE_READS_MAX):
                await others.enter_async_context(cluster.large_read())
            waiting = asyncio.create_task(cluster.large_read().__aenter__())
            cluster.seconds = 0
            replies = await cluster.pipeline("SET a 1")
        with pytest.raises(errors.Unreachable, match="not sent"):
            await waiting
        return replies

    [reply], names = run(work)

    assert (b"the write was not applied" in reply, names) == (True, [])


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("MSET a 1 b", "wrong number of arguments for 'mset'"),
        ("COPY a b DB", "syntax error"),
        (f"DECRBY a {-(2**63)}", "decrement would overflow"),
    ],
)
def test_an_invalid_write_is_refused_before_it_is_sent(text, message):
    with pytest.raises(ReplyError, match=message):
        plan(text)
