"""What commands and scripts store and reply when their requests fail, are late or are cut short."""

import asyncio
from contextlib import AsyncExitStack, asynccontextmanager
from types import SimpleNamespace

import msgspec
import pytest

from raftcache import errors
from raftcache.gateway.redis.backend import LARGE_READS_MAX, Backend, Lane, lane_of
from raftcache.gateway.redis.callers import CALLERS, Caller
from raftcache.gateway.redis.commands.databases import Database, Shared
from raftcache.gateway.redis.commands.plans import Plan, ok
from raftcache.gateway.redis.commands.table import command_of
from raftcache.gateway.redis.connections.pipeline import Pipeline
from raftcache.gateway.redis.replies import ReplyError
from raftcache.gateway.redis.scripts import commits, forecast, messages, scratch
from raftcache.gateway.redis.scripts.commands import _step_of_plan
from raftcache.gateway.redis.scripts.sandbox import runs
from raftcache.gateway.redis.scripts.steps import Answers
from raftcache.limits import GROUP_OPS_MAX
from raftcache.protocol.replies import result_fields
from raftcache.protocol.requests import decode_request
from raftcache.settings import Limits
from raftcache.store.commands import COMMAND_VERSION, RaiseVersion, encode_commands
from raftcache.store.machine import StateMachine

SHARED = Shared(value_bytes=100)
SECONDS = 600
TOO_LARGE = {"ok": False, "error": "too_large", "applied": "no", "message": "no room"}


@pytest.fixture(autouse=True)
def _groups_have_time(monkeypatch):
    monkeypatch.setattr(commits, "GROUP_SECONDS", SECONDS)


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


class Threads:
    """Takes the place of Lua processes, for steps that are plans. So a test can change limits."""

    def __init__(self):
        self.progress = memoryview(bytearray(messages.Progress.BYTES)).cast("I")
        self.run_count = 0

    @asynccontextmanager
    async def take(self):
        yield self

    async def converse(self, run, answer):
        loop = asyncio.get_running_loop()
        self.run_count += 1
        questions = []

        def ask(question):
            questions.append(asyncio.run_coroutine_threadsafe(answer(question), loop))
            answered = questions[-1].result()
            if answered.has_failed:
                raise runs.AbandonedError
            return answered.content

        try:
            ending = await asyncio.to_thread(runs.run_group, run, ask, None, self.progress)
        finally:
            for question in questions:
                question.cancel()
        return messages.decode_report(msgspec.msgpack.encode(ending))


class Cluster(Backend):
    """A backend in front of a state machine. ``before`` may raise, wait or return results."""

    def __init__(self, before=None):
        super().__init__(None, SECONDS, SHARED.value_bytes)
        self.before, self.store = before, empty_store()
        self.hold_count = 0
        self.transactions = commits.Transactions(self, SHARED)
        self.rights = commits.Rights(Threads(), role_writes=True, may_write=True)

    def send_now(self, *_arguments, **_options):
        return False

    async def send(self, op, fields, _seconds, *, writes):
        if op == "get_many":
            raise errors.Unsupported("`before` sees the operations of a batch")
        if not self.seconds:
            raise self.too_late()
        if "hold_ms" in fields:
            self.hold_count += bool(fields["hold_ms"])
            return {}
        operations = fields.get("ops") or fields.get("do") or [fields]
        if self.before and (results := await self.before(operations, writes)):
            return {"results": results}
        return self.store({"op": "group", "do": operations})

    def names(self):
        return plan("KEYS *").answer([self.store(plan("KEYS *").operations[0])])

    async def script(self, *commands):
        steps = [step(text, [b"redis/0/lock"]) for text in commands]
        try:
            return await self.transactions.execute(steps, [], self.rights)
        except ReplyError as error:
            return error.text

    async def shared(self, *commands):
        """Run a command with the others as its followers; return the replies that there are."""
        replies = await self.transactions.execute_some([*map(step, commands)], self.rights)
        return [getattr(reply, "text", reply) for reply in replies]

    async def pipeline(self, *commands):
        replies, resumed = [], asyncio.Queue()
        owner = SimpleNamespace(
            reply=replies.extend,
            advance=lambda: resumed.put_nowait(None),
            reply_last=lambda reply: resumed.put_nowait(replies.append(reply)),
        )
        pipeline = Pipeline(self, None, owner)
        pipeline.steps.extend(map(plan, commands))
        while pipeline.steps:
            pipeline.run()
            await resumed.get()
        return [getattr(reply, "text", reply) for reply in replies]


def plan(text):
    arguments = text.encode().split()
    return command_of(arguments, may_write=True).plan(Database(0, SHARED), arguments)


def step(text, declared=()):
    """Return a command as a step whose keys are not declared. One without a key is defective."""
    own = plan(text) if text != "GET" else Plan([{"op": "range"}], ok)
    return msgspec.structs.replace(_step_of_plan(own), keys=[*declared])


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
def test_a_script_that_fails_stores_nothing_and_others_run_at_most_once(error, code):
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
        checks = operations[0].get("compare", []) if writes else []
        if any(len(check["key"]) > 1_024 for check in checks):
            return [TOO_LARGE]
        return None

    commands = "INCR a", f"SET {'k' * 1_100} 1", "INCR b"

    assert run(lambda cluster: cluster.shared(*commands), before) == ([1], [b"a"])


def test_a_slow_follower_does_not_use_up_the_time_of_the_first(monkeypatch):
    monkeypatch.setattr(commits, "GROUP_SECONDS", SECONDS / 100)
    read = Answers.read

    async def slow_read(answers, operations):
        if operations[0]["key"].endswith(b"/slow"):
            loop = asyncio.get_running_loop()
            for seconds in (SECONDS / 50, SECONDS / 50, 0.6 * SECONDS):
                loop.time = lambda time=loop.time, seconds=seconds: time() + seconds
                await asyncio.sleep(0.001)
            await asyncio.Event().wait()
        return await read(answers, operations)

    monkeypatch.setattr(Answers, "read", slow_read)

    assert run(lambda cluster: cluster.shared("INCR z", "GET slow")) == ([1], [b"z"])


@pytest.mark.parametrize(
    ("limit", "value"), [("KEYS_MAX", 3), ("GROUP_OPS_MAX", 3), ("BYTES_MAX", 1_200)]
)
def test_scripts_that_share_a_commit_do_not_share_the_limits(monkeypatch, limit, value):
    monkeypatch.setattr(scratch, limit, value)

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
        ("SET a 2 KEEPTTL", "EXPIRE a 999", b"OK", 1),
        ("PERSIST a", "EXPIRE a 999", 1, 2),
        ("EXPIRE a 5 NX", "EXPIRE a 999", 0, 2),
        ("EXPIRE a 5", "EXPIRE a 999", 1, 1),
        ("SET a 2 XX", "DEL a", None, 2),
        ("GETDEL a", "SET a 3", b"3", 2),
        ("GETSET a 2", "SET a 3", b"3", 2),
    ],
)
def test_a_commit_checks_only_what_the_script_has_learned(command, change, reply, attempts):
    async def work(cluster):
        async def change_first(_operations, writes):
            if writes:
                cluster.before = None
                cluster.store({"op": "group", "do": plan(change).operations})

        await cluster.pipeline("SET a 1")
        cluster.before = change_first
        return await cluster.script(command, "SET done 1"), cluster.rights.workers.run_count

    assert run(work)[0] == ([reply, b"OK"], attempts)


@pytest.mark.parametrize(
    ("commands", "values", "write_count"),
    [
        (["INCR a", "INCR b", "INCRBY a 5", "DECR a"], [b"5", b"1"], 2),
        (["INCR a", "COPY a b", "INCR a", "INCR b"], [b"2", b"2"], 4),
        (["INCR b", "INCR a", "RENAME a b", "INCR b"], [None, b"2"], 4),
        (["INCR a", "APPEND a 0", "INCR a"], [b"11", None], 1),
        ([f"SET a {-(2**62)}", *[f"INCRBY a {2**62}"] * 2], [b"%d" % 2**62, None], 1),
        ([f"APPEND a {'x' * 99}", "EXPIRE a 99", "INCR b"], [b"x" * 99, b"1"], 2),
    ],
)
def test_the_writes_of_a_short_string_are_committed_as_one(commands, values, write_count):
    counts = []

    async def before(operations, writes):
        counts.extend([len(operations[0].get("do", operations))] if writes else [])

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
    monkeypatch.setattr(runs, "BYTES_MAX", 50)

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


def test_a_script_is_stopped_if_it_lists_more_than_a_commit_can_check(monkeypatch):
    monkeypatch.setattr(scratch, "COMPARED_KEYS_MAX", 3)

    async def work(cluster):
        await cluster.pipeline("MSET a 1 b 1 c 1")
        listed = await cluster.script("KEYS *")
        await cluster.pipeline("SET d 1")
        return listed, await cluster.script("KEYS *")

    (listed, [refused]), _ = run(work)

    assert listed == [[b"a", b"b", b"c"]]
    assert b"it lists more than 3 keys" in refused.text


def test_after_a_conflict_some_runs_with_the_same_keys_begin_with_a_hold(monkeypatch):
    monkeypatch.setattr(forecast, "HELD_RUNS", 2)

    async def work(cluster):
        async def change_first(_operations, writes):
            if writes:
                cluster.before = None
                cluster.store(plan("INCR a").operations[0])

        cluster.before = change_first
        counts = []
        for _ in range(4):
            await cluster.script("INCR a")
            counts.append(cluster.hold_count)
        return counts, await cluster.script("GET a")

    assert run(work)[0] == ([1, 2, 3, 3], [b"5"])


def test_scripts_that_arrive_while_a_group_waits_for_its_hold_join_it():
    async def work(cluster):
        send, later = cluster.send, []

        async def send_when_others_wait(op, fields, seconds, *, writes):
            if fields.get("hold_ms") and not later:
                later.extend(asyncio.create_task(cluster.script("INCR a")) for _ in range(3))
                await asyncio.sleep(0)
            return await send(op, fields, seconds, writes=writes)

        cluster.send = send_when_others_wait
        cluster.transactions._forecast.note_conflict([b"redis/0/lock"])
        replies = [await cluster.script("INCR a"), *await asyncio.gather(*later)]
        return replies, cluster.rights.workers.run_count

    assert run(work)[0] == ([[1], [2], [3], [4]], 1)


def test_undeclared_keys_that_recur_are_fetched_with_the_declared_ones_while_they_are_used():
    first_reads = []

    async def before(operations, writes):
        if not writes and operations[0].get("key") == b"redis/0/lock":
            first_reads.append(b"".join(operation["key"][-1:] for operation in operations[1:]))

    async def work(cluster):
        for name in "xxyyz":
            await cluster.script("INCR a", f"INCR {name}")
        for _ in range(forecast.SCORE_MAX):
            await cluster.script("SET b 1")
        return await cluster.script("GET a")

    assert run(work, before)[0] == [b"5"]
    assert first_reads[:5] == [b"", b"", b"", b"a", b"a"]
    assert first_reads[-1] == b""


@pytest.mark.parametrize(("stays", "expected"), [(True, [1]), (False, commits.TOO_LATE.encode())])
def test_the_time_of_a_script_with_a_caller_begins_with_its_turn(stays, expected):
    async def work(cluster):
        loop, caller = asyncio.get_running_loop(), Caller()
        earlier = commits._Batch(keys={b"redis/0/lock"})
        cluster.transactions._running.add(earlier)
        cluster.outage._check = lambda: asyncio.sleep(0)
        CALLERS.set((caller,))
        script = asyncio.create_task(cluster.script("INCR a"))
        for timeout in range(commits.REPETITIONS_MAX + 3):
            if not stays and timeout == 1:
                caller.leave()
            for _ in range(10):
                await asyncio.sleep(0)
                loop.time = lambda time=loop.time: time() + SECONDS / 4
        cluster.transactions._running.remove(earlier)
        cluster.transactions._start_soon()
        return await script

    assert run(work) == (expected, [b"a"] * stays)


@pytest.mark.parametrize(("is_outage", "start"), [(True, b"1"), (False, b"UNAVAILABLE")])
def test_a_script_with_a_caller_outlasts_any_number_of_outages(monkeypatch, is_outage, start):
    outcome_of = commits.Transactions._outcome_of
    late = [*range(commits.REPETITIONS_MAX + 3)]

    async def time_out_first(transactions, transaction):
        if not late:
            return await outcome_of(transactions, transaction)
        late.pop()
        transaction.has_begun = True
        return transaction.time_out()

    async def work(cluster):
        async def wait(_callers):
            cluster.outage.failed_checks += is_outage
            return True

        cluster.outage.wait = wait
        CALLERS.set((Caller(),))
        return await cluster.script("INCR a")

    monkeypatch.setattr(commits.Transactions, "_outcome_of", time_out_first)

    reply, _ = run(work)

    assert (b"%d" % reply[0] if is_outage else reply).startswith(start)


@pytest.mark.parametrize("command", ["GETSET a new", "SET a new GET EX 9", "SET a new GET XX"])
def test_the_previous_value_is_in_the_saved_result_only_once(command):
    store, old, swap = empty_store(), b"old value", plan(command)
    store({"op": "set", "key": b"redis/0/a", "value": old})

    result = store({"op": "group", "do": swap.operations})

    assert swap.answer(result["results"]) == old
    assert msgspec.msgpack.encode(result).count(old) == 1
    assert lane_of(swap.operations) is Lane.ALONE


def test_a_previous_value_without_room_is_not_taken_for_a_missing_key():
    store, swap = empty_store(), plan("GETSET a new")
    store({"op": "set", "key": b"redis/0/a", "value": bytes(1 << 20)})

    result = store({"op": "group", "do": [*plan("MGET a a a a a a").operations, *swap.operations]})

    assert swap.answer(result["results"][6:]).text.startswith(b"UNCERTAIN the write was applied")
